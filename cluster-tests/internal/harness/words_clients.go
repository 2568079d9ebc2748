package harness

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"path"
	"slices"
	"strconv"
	"strings"
	"time"
)

// countryNetworks maps a country to a network of clients that the country database
// assigns to it.
var countryNetworks = map[string]string{
	"BR": "200.160.0.0/20", "US": "8.8.8.0/24", "DE": "193.99.144.0/24", "JP": "203.178.141.0/24", "CA": "24.48.0.0/16",
	"nowhere": "10.77.0.0/16", // private: counts as the POP's own region
}

// ClientNetwork returns the network of the clients of a country, with the address of
// the first client.
func ClientNetwork(country string) (netip.Prefix, error) {
	text, ok := countryNetworks[country]
	if !ok {
		return netip.Prefix{}, fmt.Errorf("no clients in %q; there are some in %s", country, strings.Join(SortedKeys(countryNetworks), ", "))
	}
	p := netip.MustParsePrefix(text)
	return netip.PrefixFrom(p.Addr().Next(), p.Bits()), nil
}

// checkClient checks that one client, with some connections at the same time, gets
// these backends.
func (s *Stage) checkClient(args []string) error {
	p, err := s.pop(args[0])
	if err != nil {
		return err
	}
	country, times := "nowhere", 1
	for rest := args[1:]; len(rest) > 1; rest = rest[2:] {
		switch value := rest[1]; rest[0] {
		case "from":
			country = value
		case "times":
			if times, err = strconv.Atoi(value); err != nil {
				return err
			}
		case "gets":
			from, err := ClientNetwork(country)
			if err != nil {
				return err
			}
			who, err := s.Substrate.call(p, netip.PrefixFrom(from.Addr(), from.Addr().BitLen()), times)
			if err != nil {
				return err
			}
			return expectBackends(who, value)
		default:
			return fmt.Errorf("from, times or gets, not %q", rest[0])
		}
	}
	return errors.New("gets what?")
}

func expectBackends(who []string, want string) error {
	for _, id := range who {
		switch ok, err := path.Match(want, id); {
		case want == "one":
			if id != who[0] {
				return fmt.Errorf("one client got %v, want one backend", who)
			}
		case err != nil:
			return err
		case !ok:
			return fmt.Errorf("got %v, want %s", who, want)
		}
	}
	return nil
}

// checkShares checks that clients of a country are distributed by these weights,
// within 10 %. Each has its own address, and all are connected at the same
// time.
func (s *Stage) checkShares(args []string) error {
	p, err := s.pop(args[0])
	if err != nil {
		return err
	}
	if args[1] != "from" {
		return errors.New("from where?")
	}
	from, err := ClientNetwork(args[2])
	if err != nil {
		return err
	}
	n, err := strconv.Atoi(args[3])
	if err != nil {
		return err
	}
	who, err := s.Substrate.call(p, from, n)
	if err != nil {
		return err
	}
	got, weights, sum := map[string]int{}, map[string]float64{}, 0.0
	for _, id := range who {
		got[id]++
	}
	for _, arg := range args[4:] {
		id, text, _ := strings.Cut(arg, "=")
		if weights[id], err = strconv.ParseFloat(text, 64); err != nil {
			return err
		}
		sum += weights[id]
	}
	for _, id := range SortedKeys(weights) {
		if want := float64(n) * weights[id] / sum; !WithinTolerance(got[id], want, 0.1) {
			return fmt.Errorf("%d connections went %v, want %.0f on %s", n, got, want, id)
		}
	}
	s.AddToTimeline("  %v", got)
	return nil
}

// checkDirect checks that each backend greets and echoes without a proxy.
func (s *Stage) checkDirect([]string) error {
	for _, id := range SortedKeys(s.backends) {
		if err := checkBackendEcho(s.backends[id], id); err != nil {
			return fmt.Errorf("%s at %s: %w", id, s.backends[id], err)
		}
	}
	if len(s.backends) == 0 {
		return errors.New("there are no backends")
	}
	return nil
}

func checkBackendEcho(addr netip.AddrPort, id string) error {
	c, err := net.DialTimeout("tcp", addr.String(), WaitTimeout)
	if err != nil {
		return err
	}
	defer c.Close()
	v := &ClientConn{TCPConn: c.(*net.TCPConn), R: bufio.NewReader(c), Backend: id}
	line, err := v.R.ReadString('\n')
	if err != nil || !strings.HasPrefix(line, "Backend: "+id+" ") {
		return fmt.Errorf("greeting %q, %v", line, err)
	}
	return v.Echo("hello")
}

// clientInterval is the time between two clients of a POP.
const clientInterval = 50 * time.Millisecond

// startClients makes clients connect to each POP, one after the other, until
// served is called.
func (s *Stage) startClients([]string) error {
	if s.clients != nil {
		return errors.New("there are clients already")
	}
	ctx, end := context.WithCancel(context.Background())
	s.clients = &workerGroup{end: end}
	for _, name := range s.Names() {
		p := s.POPs[name]
		s.clients.all.Go(func() {
			pace := time.NewTicker(clientInterval)
			defer pace.Stop()
			served := true
			for n := 1; ctx.Err() == nil; n++ {
				began := time.Now()
				err := s.Substrate.visit(p)
				if err != nil && s.backendDiedSince(began) {
					err = nil // the client of a backend that dies is cut off, whatever the POP does
				}
				if err != nil && served { // only the first failure in a row is noted
					s.AddToTimeline("  client %d of %s: %v", n, name, err)
					s.recordClientErr(name, fmt.Errorf("client %d of %s: %w", n, name, err))
				}
				served = err == nil
				select {
				case <-ctx.Done():
				case <-pace.C:
				}
			}
		})
	}
	return nil
}

// backendDiedSince reports whether a backend has died since began.
func (s *Stage) backendDiedSince(began time.Time) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return began.Before(s.backendDied)
}

// SetBackendDied sets when a backend last died. A time in the future means that one is
// being stopped.
func (s *Stage) SetBackendDied(now time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.backendDied = now
}

// recordClientErr remembers the first failure of a POP's clients.
func (s *Stage) recordClientErr(name string, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.clientErrs[name] == nil {
		s.clientErrs[name] = err
	}
}

func (s *Stage) stopClients([]string) error {
	if s.clients == nil {
		return errors.New("there are no clients: serving comes first")
	}
	s.clients.stop()
	s.clients = nil
	var all []error
	for _, name := range s.Names() {
		if !slices.Contains(SortedKeys(s.mayHaveRefused), name) {
			all = append(all, s.clientErrs[name])
		}
	}
	clear(s.clientErrs)
	return errors.Join(all...)
}
