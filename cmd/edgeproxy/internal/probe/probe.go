// Package probe connects to the listeners of all POPs as a client would, and times each step.
// It sends a TCP backend nothing, a backend behind tls-passthrough a handshake, and an HTTP backend GET /,
// or a GET for the path of its route.
package probe

import (
	"bufio"
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"os"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/mesh/dispatch"
	"github.com/edgeproxy/edgeproxy/mesh/httproute"
	"golang.org/x/sync/errgroup"
)

const (
	parallel    = 4
	maxNames    = 10                      // of one service
	maxAnswer   = 64 << 20                // bytes of an HTTP answer that are read
	stepTimeout = 8 * time.Second         // longer than a POP's three attempts to connect
	silence     = 1500 * time.Millisecond // a backend that has not closed by then waits for the client
)

// Result is a probe of one address of a POP. A time is in milliseconds, and 0 if its step was not completed.
type Result struct {
	App     string         `json:"app"` // empty: all apps of the default listener
	Name    string         `json:"name,omitempty"`
	Path    string         `json:"path,omitempty"` // of a route whose target is tried; empty: /
	POP     string         `json:"pop"`
	State   string         `json:"state"` // of the POP
	Addr    netip.AddrPort `json:"addr"`
	InDNS   []string       `json:"dns_addrs,omitempty"` // of Name
	DNS     float64        `json:"dns_ms,omitempty"`
	Connect float64        `json:"connect_ms,omitempty"`
	TLS     float64        `json:"tls_ms,omitempty"`
	Backend string         `json:"backend,omitempty"` // empty: unknown
	Answer  string         `json:"answer,omitempty"`  // an HTTP status, "byte" or "silent"; "own" before a status: a route or maintenance has answered
	Cache   string         `json:"cache,omitempty"`   // the POP's part of the header Cache-Status
	Waited  float64        `json:"answer_ms,omitempty"`
	Failed  string         `json:"failed,omitempty"` // the first step that failed: dns, connect, tls or answer
	Error   string         `json:"error,omitempty"`
	Skipped bool           `json:"skipped,omitempty"` // the address is IPv6, which this machine lacks

	BehindNAT bool `json:"behind_nat,omitempty"` // the POP gets no clients from outside, so nothing has failed
}

// Run probes the services that lead to an app, or all if app is "". It calls done with the results of each
// address and name. The default listeners come last.
func Run(ctx context.Context, client *api.Client, app string, done func([]Result)) error {
	m, services, err := newProber(ctx, client)
	if err != nil {
		return err
	}
	m.probeApp(ctx, services, app, done)
	return nil
}

func (m *prober) probeApp(ctx context.Context, services []api.Service, app string, done func([]Result)) {
	apps := []string{app}
	for _, s := range services {
		names := mesh.OwnNames(s.SNI, s.Cert)
		if len(names) == 0 {
			names = []string{""}
		}
		own := dispatch.Own(m.snap, s.App)
		leadsThere := app == "" || own.Names(app)
		for _, r := range targetRoutes(own.Site.Routes) {
			isWanted := leadsThere || r.LoginApp() == app || dispatch.To(m.snap, own.Site, r.Target()).Names(app)
			isProbedBelow := leadsThere && r.Target() == "" && r.Pattern == httproute.Pattern{Path: "/"}
			if len(s.Listen) > 0 && isWanted && !isProbedBelow {
				done(m.probe(ctx, s, cmp.Or(r.Host, names[0]), r.Path, func(api.POPInfo) string { return s.Listen[0] }))
			}
		}
		if s.Private || !leadsThere {
			continue
		}
		apps = append(apps, s.App)
		for _, listen := range s.Listen {
			for _, name := range names[:min(len(names), maxNames)] {
				done(m.probe(ctx, s, name, "", func(api.POPInfo) string { return listen }))
			}
		}
	}
	wanted := func(served string) bool { return app == "" || slices.Contains(apps, served) }
	done(m.probe(ctx, api.Service{App: app, Mode: "tcp"}, "", "", func(p api.POPInfo) string {
		own, answered := m.traffic[p.Node]
		if !answered {
			own = m.traffic[m.pops[0].Node] // it probably has the same settings
		}
		if slices.ContainsFunc(own.DefaultApps, wanted) {
			return p.Listen
		}
		return ""
	}))
}

// targetRoutes returns one route of a service for each target, an open one if there is any, and one for each path of a login server.
func targetRoutes(list httproute.List) (chosen []httproute.Route) {
	for _, app := range list.Targets() {
		leads := func(r httproute.Route) bool { return r.Target() == app }
		open := slices.IndexFunc(list, func(r httproute.Route) bool { return leads(r) && !r.Has(httproute.Closes) })
		if i := max(open, slices.IndexFunc(list, leads)); i >= 0 { // no known path leads to an app of if_missing
			chosen = append(chosen, list[i])
		}
	}
	for _, r := range list {
		asksTheSame := func(other httproute.Route) bool { return other.LoginURL() == r.LoginURL() }
		if r.LoginApp() != "" && !slices.ContainsFunc(chosen, asksTheSame) {
			chosen = append(chosen, r)
		}
	}
	return chosen
}

type prober struct {
	client  *api.Client
	snap    *mesh.Snapshot // has only the services
	pops    []api.POPInfo  // first the one that client asks
	traffic map[string]api.POPTraffic

	skipsDNS bool
}

// probe connects to one name of a service through each POP, at the port that listen returns for it.
func (m *prober) probe(ctx context.Context, s api.Service, name, path string, listen func(api.POPInfo) string) (rows []Result) {
	for _, p := range m.pops {
		if p.Drained {
			p.State = "maintenance"
		}
		for _, addr := range m.addrsOf(p, listen(p)) {
			rows = append(rows, Result{App: s.App, Name: name, Path: path, POP: p.Node, State: p.State, Addr: addr, BehindNAT: m.isBehindNAT(p)})
		}
	}
	var all errgroup.Group
	all.SetLimit(parallel)
	for i := range rows {
		if !rows[i].BehindNAT {
			all.Go(func() error { (&attempt{prober: m, service: s, result: &rows[i]}).run(ctx); return nil })
		}
	}
	_ = all.Wait() // errors are in the rows
	m.excuseNAT(ctx, rows)
	return rows
}

// addrsOf returns the addresses at which clients reach a listener of a POP. One that is not for every address
// is probed only at its owner. If no POP has that address, such as 127.0.0.1, it is the POP that is asked.
func (m *prober) addrsOf(p api.POPInfo, listen string) (addrs []netip.AddrPort) {
	at, err := netip.ParseAddrPort(listen)
	if err != nil {
		at, _ = netip.ParseAddrPort("[::]" + listen) // stays invalid if there is no listener
	}
	has := func(p api.POPInfo) bool { return slices.Contains(p.Addrs, at.Addr()) }
	ownDefault := listen == p.Listen && (!at.Addr().IsLoopback() || slices.ContainsFunc(p.Addrs, netip.Addr.IsLoopback))
	switch {
	case at.Addr().IsUnspecified():
		for _, ip := range p.Addrs {
			addrs = append(addrs, netip.AddrPortFrom(ip.Unmap(), at.Port()))
		}
	case at.IsValid() && (ownDefault || has(p) || p.Node == m.pops[0].Node && !slices.ContainsFunc(m.pops, has)):
		addrs = append(addrs, at)
	}
	return addrs
}

// attempt is one connection.
type attempt struct {
	*prober
	service api.Service
	result  *Result
	conn    net.Conn
}

// run goes on after a name that is not in DNS, because the other steps do not need it.
func (a *attempt) run(ctx context.Context) {
	r, s := a.result, a.service
	if !a.skipsDNS && r.Name != "" && !strings.Contains(r.Name, "*") {
		a.step(ctx, "dns", &r.DNS, a.resolve)
	}
	if !a.step(ctx, "connect", &r.Connect, a.connect) {
		return
	}
	defer func() { a.conn.Close() }()
	switch {
	case s.Mode != "tcp" && !a.step(ctx, "tls", &r.TLS, a.handshake):
	case s.HTTP != "":
		a.step(ctx, "answer", &r.Waited, a.get)
	case s.Mode != "tls-passthrough": // there the handshake was the backend's answer
		a.step(ctx, "answer", &r.Waited, a.firstByte)
	}
	a.findBackend(ctx)
}

// step runs do within stepTimeout, and records its time or its error. It reports whether do succeeded.
func (a *attempt) step(ctx context.Context, name string, ms *float64, do func(context.Context) error) bool {
	began := time.Now()
	ctx, cancel := context.WithTimeout(ctx, stepTimeout)
	defer cancel()
	if a.conn != nil {
		_ = a.conn.SetDeadline(began.Add(stepTimeout)) // if it fails, so does the step
	}
	err := do(ctx)
	if r := a.result; err == nil && r.Answer != "silent" {
		*ms = float64(time.Since(began).Microseconds()) / 1000
	} else if err != nil && r.Failed == "" && !r.Skipped {
		r.Failed, r.Error = name, explain(name, err)
	}
	return err == nil
}

// explain returns the cause of an error and the remedy.
func explain(step string, err error) string {
	switch {
	case step == "dns":
		return "the name does not resolve (" + err.Error()[strings.LastIndex(err.Error(), ": ")+2:] + "); check its DNS record"
	case step == "connect":
		return fmt.Sprintf("%v; check the firewall, and that the POP listens: edgeproxy status", err)
	case errors.Is(err, io.EOF), errors.Is(err, io.ErrUnexpectedEOF), errors.Is(err, syscall.ECONNRESET):
		return "the connection was closed; no backend is available, or this client is denied; check: edgeproxy backend list, edgeproxy client rules"
	case errors.Is(err, os.ErrDeadlineExceeded):
		return fmt.Sprintf("no answer within %s; check the backends: edgeproxy backend list", stepTimeout)
	case errors.As(err, new(x509.UnknownAuthorityError)):
		return fmt.Sprintf("%v; for a private certificate authority set SSL_CERT_FILE", err)
	case step == "tls":
		return fmt.Sprintf("%v; check the certificate: edgeproxy cert list", err)
	}
	return err.Error()
}

func (a *attempt) resolve(ctx context.Context) (err error) {
	a.result.InDNS, err = net.DefaultResolver.LookupHost(ctx, a.result.Name)
	return err
}

// connect also sends a PROXY header if the POP is sure to expect one. Otherwise it would reach the backend.
func (a *attempt) connect(ctx context.Context) (err error) {
	if a.conn, err = new(net.Dialer).DialContext(ctx, "tcp", a.result.Addr.String()); err != nil {
		a.result.Skipped = a.result.Addr.Addr().Is6() && (errors.Is(err, syscall.ENETUNREACH) || errors.Is(err, syscall.EADDRNOTAVAIL))
		return err
	}
	local := a.local().Addr()
	covers := func(p netip.Prefix) bool { return p.Contains(local) && (p.Bits() == 0 || !a.behindNAT()) }
	if slices.ContainsFunc(a.traffic[a.result.POP].TrustedProxies, covers) {
		_, _ = io.WriteString(a.conn, "PROXY UNKNOWN\r\n") // if it fails, so does the next step
	}
	return nil
}

// behindNAT reports whether the POP probably sees another address than that of the socket.
func (a *attempt) behindNAT() bool {
	return a.local().Addr().IsPrivate() && !a.result.Addr.Addr().IsPrivate()
}

func (a *attempt) local() netip.AddrPort { return netip.MustParseAddrPort(a.conn.LocalAddr().String()) }

// host returns the name to ask for. For a wildcard it is one that matches.
func (a *attempt) host() string { return strings.Replace(a.result.Name, "*", "edgeproxy-probe", 1) }

// handshake checks the certificate only at the end, because the POP would count an aborted handshake as a failure.
func (a *attempt) handshake(context.Context) error {
	if a.service.Mode == "tls-passthrough" && a.result.Addr.Port() == 5432 {
		_, _ = io.WriteString(a.conn, "\x00\x00\x00\x08\x04\xd2\x16\x2f") // PostgreSQL's request for TLS
		_, _ = a.conn.Read(make([]byte, 1))                               // if either fails, so does the handshake
	}
	conn := tls.Client(a.conn, &tls.Config{ServerName: a.host(), InsecureSkipVerify: true})
	if err := conn.Handshake(); err != nil {
		return err
	}
	a.conn = conn
	chain := conn.ConnectionState().PeerCertificates
	options := x509.VerifyOptions{Intermediates: x509.NewCertPool()}
	for _, c := range chain {
		options.Intermediates.AddCert(c)
	}
	if a.service.Cert == "self-signed" {
		options.Roots = options.Intermediates
	}
	if a.result.Name != "*" {
		options.DNSName = a.host()
	}
	_, err := chain[0].Verify(options)
	return err
}

// pastCache is a header that changes nothing for the app, and keeps the POP's cache from answering.
const pastCache = "X-Http-Method-Override: GET\r\n"

// get asks as a client does. If the cache has answered, it asks the app too, whose failure a hit would hide.
func (a *attempt) get(context.Context) error {
	err := a.ask("")
	if hit := a.result.Cache; err == nil && strings.HasPrefix(hit, "hit") {
		err = a.ask(pastCache)
		a.result.Cache = hit
	}
	return err
}

// ask sends a request with these further header lines, and reads the whole answer. It fails for a cut one, a server
// error, a 400, a redirect to the same URL, and any error page of the POP itself.
func (a *attempt) ask(headers string) error {
	path := cmp.Or(a.result.Path, "/")
	host, limited := cmp.Or(a.host(), a.result.Addr.String()), &io.LimitedReader{R: a.conn, N: maxAnswer}
	_, _ = fmt.Fprintf(a.conn, "GET %s HTTP/1.1\r\nHost: %s\r\nUser-Agent: edgeproxy-probe\r\n%s\r\n", path, host, headers) // if it fails, so does the read
	answer, err := http.ReadResponse(bufio.NewReader(limited), nil)
	if err != nil {
		return err
	}
	if a.result.Answer = fmt.Sprint(answer.StatusCode); answer.Header.Get("Edgeproxy-Own-Answer") != "" {
		a.result.Answer += " from the POP"
		return a.checkLoginServer(path, answer.StatusCode)
	}
	if statuses := answer.Header["Cache-Status"]; statuses != nil { // the POP adds the last one
		if own, found := strings.CutPrefix(statuses[len(statuses)-1], "edgeproxy; "); found {
			a.result.Cache = own
		}
	}
	if strings.HasPrefix(answer.Header.Get("Content-Type"), "text/event-stream") {
		answer.Body = http.NoBody // it has no end
	}
	var start strings.Builder
	n, err := io.CopyN(&start, answer.Body, 200)
	if err == nil {
		var rest int64
		rest, err = io.Copy(io.Discard, answer.Body)
		n += rest
	}
	self := map[bool]string{true: "http://", false: "https://"}[a.service.Mode == "tcp"] + host + path
	switch text, _, own := strings.Cut(start.String(), ".\nRequest ID: "); {
	case own && answer.StatusCode >= 400:
		return fmt.Errorf("the POP answers %s; check: edgeproxy status", text)
	case strings.HasSuffix(a.result.Cache, `"the app has failed"`):
		return errors.New("the app has failed, so the POP serves an expired response from its cache; check: edgeproxy status")
	case answer.StatusCode >= 500 && a.service.ErrorPage != "" && answer.Header.Get("Cache-Control") == "no-store":
		return fmt.Errorf("the POP or the app answers %s; check: edgeproxy status", answer.Status)
	case answer.StatusCode >= 500:
		return fmt.Errorf("the app answers GET %s with %s; read the app's log", path, answer.Status)
	case answer.StatusCode == http.StatusBadRequest:
		return fmt.Errorf("the app answers GET %s with %s; check that it accepts the host name %s and plain HTTP, and check --proxy-protocol", path, answer.Status, host)
	case answer.StatusCode/100 == 3 && answer.Header.Get("Set-Cookie") == "" && slices.Contains([]string{self, path}, answer.Header.Get("Location")):
		return fmt.Errorf("the app redirects %s to itself; let it trust the header X-Forwarded-Proto", self)
	case err != nil && err != io.EOF && limited.N > 0:
		return fmt.Errorf("the answer breaks off or stalls after %d bytes of its body (%v); read the app's log", n, err)
	}
	return a.checkAdmission(path)
}

// firstByte accepts silence, because the clients of many protocols speak first. It waits longer if the POP may
// still be connecting to a backend.
func (a *attempt) firstByte(ctx context.Context) error {
	for _, wait := range []time.Duration{silence, stepTimeout - silence} {
		_ = a.conn.SetDeadline(time.Now().Add(wait)) // if it fails, so does the read
		if n, err := a.conn.Read(make([]byte, 1)); n > 0 {
			a.result.Answer = "byte"
			return nil
		} else if !errors.Is(err, os.ErrDeadlineExceeded) {
			return err
		}
		if a.findBackend(ctx); a.result.Backend != "" {
			break
		}
	}
	a.result.Answer = "silent"
	return nil
}

// findBackend looks the open connection up at its POP. Because of NAT it also tries the addresses of the POP
// that is asked, on whose machine the probe usually runs.
func (a *attempt) findBackend(ctx context.Context) {
	r, self := a.result, a.pops[0]
	sources := append([]netip.Addr{a.local().Addr()}, self.Addrs...)
	for i := 0; i < len(sources) && r.Backend == ""; i++ {
		list, _ := a.client.Connections(ctx, api.ConnectionQuery{Client: sources[i].String(), AllPOPs: r.POP != self.Node}) // a read token gets none
		for _, c := range list.Connections {
			if c.POP == r.POP && c.Client == netip.AddrPortFrom(sources[i], a.local().Port()).String() {
				r.Backend = c.Backend
			}
		}
	}
}
