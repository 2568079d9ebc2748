package containers

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"net"
	"net/url"
	"slices"
	"strconv"
	"strings"

	"github.com/edgeproxy/edgeproxy/agent"
	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/rs/zerolog"
)

// candidates returns the ways to register the container, the preferred one first. cfg has the defaults.
func (d details) candidates(cfg agent.Config, log zerolog.Logger) (all []candidate, err error) {
	cfg.Backend.ID = new(fmt.Sprintf("%.64s-%.128s-%.6s", *cfg.Backend.ID, strings.TrimPrefix(d.Name, "/"), d.ID))
	for label, value := range d.Config.Labels {
		if err := applyLabel(&cfg, label, value, log); err != nil {
			return nil, fmt.Errorf("%s: %w", label, err)
		}
	}
	port, err := d.port()
	if err != nil {
		return nil, err
	}
	for _, at := range d.addresses(port, sourceIP(cfg.POPs[0])) {
		cfg.Backend.Addr, cfg.Backend.Local = &at.addr, at.local
		a, err := agent.New(cfg, log)
		if err != nil {
			return nil, err
		}
		all = append(all, candidate{at.addr, a})
	}
	if len(all) == 0 {
		return nil, errors.New("the container has no address: publish its port, or name one of its networks in the label edgeproxy.network")
	}
	return all, nil
}

func applyLabel(cfg *agent.Config, label, value string, log zerolog.Logger) (err error) {
	numbers := map[string]**int64{"weight": &cfg.Backend.Weight, "soft_limit": &cfg.Backend.SoftLimit, "hard_limit": &cfg.Backend.HardLimit}
	switch name, ours := strings.CutPrefix(label, "edgeproxy."); {
	case !ours, name == "port", name == "network":
	case name == "app":
		cfg.Backend.App = &value
	case name == "check":
		cfg.Check, err = mesh.ParseCheck(value)
	case numbers[name] != nil:
		n, err := strconv.ParseUint(value, 10, 31)
		if err != nil {
			return fmt.Errorf("%.40q is not a number from 0 to %d", value, mesh.MaxNumber)
		}
		*numbers[name] = new(int64(n))
	default:
		log.Warn().Str("label", label).Msg("unknown label is ignored: \"edgeproxy agent --help\" lists the labels")
	}
	return err
}

// port returns the label edgeproxy.port, or else the only TCP port that the container exposes.
func (d details) port() (string, error) {
	port := d.Config.Labels["edgeproxy.port"]
	exposed := slices.DeleteFunc(slices.Sorted(maps.Keys(d.Config.ExposedPorts)), func(p string) bool { return !strings.HasSuffix(p, "/tcp") })
	if port == "" && len(exposed) == 1 {
		port = strings.TrimSuffix(exposed[0], "/tcp")
	}
	if n, err := strconv.ParseUint(port, 10, 16); err != nil || n == 0 {
		return "", fmt.Errorf("edgeproxy.port is %.40q: give the app's port, 1 to 65535; the container exposes %v", port, exposed)
	}
	return port, nil
}

type address struct {
	addr  string
	local bool // it is valid only on this machine
}

// addresses returns the address in the network of the label edgeproxy.network. Without that label, it returns
// the published addresses, and then those in all networks by name. machine is this machine's IP address.
func (d details) addresses(port, machine string) (all []address) {
	add := func(ip, port string, local bool) {
		if ip == "" || net.ParseIP(ip).IsUnspecified() {
			ip = machine
		}
		all = append(all, address{net.JoinHostPort(ip, port), local || machine == "127.0.0.1" || net.ParseIP(ip).IsLoopback()})
	}
	wanted := d.Config.Labels["edgeproxy.network"]
	for _, published := range d.NetworkSettings.Ports[port+"/tcp"] {
		if wanted == "" && published.HostIP != "::" { // Docker lists 0.0.0.0 too
			add(published.HostIP, published.HostPort, false)
		}
	}
	inProject := d.Config.Labels["com.docker.compose.project"] + "_" + wanted
	for _, name := range slices.Sorted(maps.Keys(d.NetworkSettings.Networks)) {
		n := d.NetworkSettings.Networks[name]
		if ip := cmp.Or(n.IPAddress, n.GlobalIPv6Address); (ip != "" || name == "host") && (wanted == "" || name == wanted || name == inProject) {
			add(ip, port, name != "host")
		}
	}
	return all
}

// sourceIP returns the address from which this machine reaches a POP, or 127.0.0.1 if the POP is on this machine.
func sourceIP(pop string) string {
	client, _ := api.Dial(pop, "") // Run has checked the address
	host := (&url.URL{Host: client.Addr()}).Hostname()
	conn, err := net.DialTimeout("udp", net.JoinHostPort(host, "9"), probeTimeout) // sends nothing
	if err != nil {
		return "127.0.0.1"
	}
	defer conn.Close()
	if ip := conn.LocalAddr().(*net.UDPAddr).IP; !ip.Equal(conn.RemoteAddr().(*net.UDPAddr).IP) {
		return ip.String()
	}
	return "127.0.0.1"
}
