package listeners

import (
	"errors"
	"syscall"

	"github.com/edgeproxy/edgeproxy/internal/human"
	"github.com/edgeproxy/edgeproxy/mesh"
)

// Faults returns the faults of this POP.
func (l *Listeners) Faults() []mesh.Fault {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.faults
}

// setFaultsLocked sets this POP's faults and logs the changes.
func (l *Listeners) setFaultsLocked(faults []mesh.Fault) {
	current := make(map[mesh.Fault]bool, len(faults))
	for i := range faults {
		faults[i].POP = l.cfg.Node
		current[faults[i]] = true
	}
	previous := make(map[mesh.Fault]bool, len(l.faults))
	for _, f := range l.faults {
		if previous[f] = true; !current[f] {
			l.log.Info().Str("app", f.App).Str("listen", f.Listen).Str("was", f.Error).Msg("a fault of a service has ended")
		}
	}
	for _, f := range faults {
		if !previous[f] {
			l.log.Warn().Str("app", f.App).Str("listen", f.Listen).Str("err", f.Error).Msg("cannot serve a service as configured")
		}
	}
	l.faults = faults
}

// listenErrorText returns why listening failed, without the address.
func listenErrorText(err error) string {
	switch {
	case errors.Is(err, syscall.EADDRINUSE):
		return "the address is in use by another program (ss -ltnp shows it)"
	case errors.Is(err, syscall.EACCES):
		return "permission denied: ports below 1024 need root, CAP_NET_BIND_SERVICE or a lower net.ipv4.ip_unprivileged_port_start"
	case errors.Is(err, syscall.EADDRNOTAVAIL):
		return "this machine does not have that IP address"
	}
	if e, ok := errors.AsType[syscall.Errno](err); ok {
		return e.Error()
	}
	return err.Error()
}

// namesFault returns a fault about some or all names of a service.
func namesFault(app, listen, problem string, isPartial bool) mesh.Fault {
	if isPartial {
		problem = mesh.InPart + problem
	}
	f := mesh.NewFault(app, listen, problem)
	f.Partial = isPartial
	return f
}

// faultList collects at most as many faults as a POP can report.
type faultList struct {
	all  []mesh.Fault
	more int
}

func (f *faultList) add(app, listen, problem string) { f.addFault(mesh.NewFault(app, listen, problem)) }

func (f *faultList) addFault(fault mesh.Fault) {
	if len(f.all) >= mesh.MaxFaults-1 {
		f.more++
		return
	}
	f.all = append(f.all, fault)
}

// list returns all faults, and one more if some did not fit.
func (f *faultList) list() []mesh.Fault {
	if f.more == 0 {
		return f.all
	}
	return append(f.all, mesh.NewFault("", "", human.More(f.more, "faults")))
}
