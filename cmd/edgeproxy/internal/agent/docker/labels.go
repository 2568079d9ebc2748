package docker

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/edgeproxy/edgeproxy/cmd/edgeproxy/internal/agent"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/rs/zerolog"
)

const (
	appLabel    = "edgeproxy.app"
	oneOffLabel = "com.docker.compose.oneoff" // "compose run" copies the other labels of the service
	idDigits    = 6                           // of the container's ID, at the end of the backend's
)

// isSelected reports whether a container with these labels gets clients. wanted has elements key or key=value.
func isSelected(labels map[string]string, wanted ...string) bool {
	return !strings.EqualFold(labels[oneOffLabel], "true") && !slices.ContainsFunc(wanted, func(label string) bool {
		key, want, hasValue := strings.Cut(label, "=")
		value, found := labels[key]
		return !found || hasValue && value != want
	})
}

// backendID returns the ID of the container's backend.
func (d details) backendID(machine string) string {
	return fmt.Sprintf("%s-%.128s-%.*s", machine, strings.TrimPrefix(d.Name, "/"), idDigits, d.ID)
}

// candidates returns the ways to register the container, the preferred one first. cfg has the defaults.
// machine is as for addresses.
func (d details) candidates(cfg agent.Config, machine string, log zerolog.Logger) (all []candidate, err error) {
	cfg.Backend.ID = new(d.backendID(*cfg.Backend.ID))
	for label, value := range d.Config.Labels {
		if err := applyLabel(&cfg, label, value, log); err != nil {
			return nil, fmt.Errorf("%s: %w", label, err)
		}
	}
	port, err := d.port()
	if err != nil {
		return nil, err
	}
	for _, at := range d.addresses(port, machine) {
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
	case !ours:
	case strings.HasPrefix(value, `"`), strings.HasPrefix(value, "'"):
		return errors.New("the quotes are a part of the value: remove them, or quote the whole of KEY=VALUE")
	case name == "port", name == "network":
	case name == "app" && strings.TrimSpace(value) == "": // the default listener would publish it
		return errors.New("the label is empty, perhaps because a variable is not set: name the container's app")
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
