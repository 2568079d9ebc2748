package meshfile

import (
	"net/netip"
	"path"

	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/node/internal/files"
	"github.com/edgeproxy/edgeproxy/node/internal/tables"
)

// hasDirectoryPort reports whether a backend's address is among those that derivePort chooses from.
func hasDirectoryPort(v values) bool {
	port, _ := v["port"].(int64)
	return v["ip"] == "127.0.0.1" && files.IsChosenPort(port)
}

// usedPorts returns a snapshot of the backends that have such an address.
func usedPorts(backends []*entry, cfg Config) *mesh.Snapshot {
	used := &mesh.Snapshot{Self: cfg.Snapshot.Self}
	for _, e := range backends {
		if hasDirectoryPort(e.values) {
			b, _ := mesh.ParseBackend(backendSection.row(e.name, e.values)) // the valid columns
			addUsedPort(used, b.Addr, e.values.text("pop"))
		}
	}
	return used
}

func addUsedPort(used *mesh.Snapshot, addr netip.AddrPort, pop string) {
	id := addr.String() + " " + pop
	used.Backends = used.Backends.With(map[string]*mesh.Backend{id: {ID: id, Addr: addr, At: pop}})
}

// derivePort gives a directory without an address the one that it has, or else a free one, which it adds to used.
func derivePort(wanted, old values, used *mesh.Snapshot, all []mesh.Service, cfg Config) error {
	if wanted["files"] == nil || wanted["ip"] != nil || wanted["port"] != nil {
		return nil
	}
	if old["files"] != nil && old["ip"] != nil && old["pop"] == wanted["pop"] {
		wanted["ip"], wanted["port"] = old["ip"], old["port"]
		return nil
	}
	refused := func(addr netip.AddrPort) bool { return cfg.LoopGuard.OperatorRefusal(all, addr) != "" }
	addr, err := files.FreeAddr(used, wanted.text("pop"), refused)
	if err == nil {
		wanted["ip"], wanted["port"] = addr.Addr().String(), int64(addr.Port())
		addUsedPort(used, addr, wanted.text("pop"))
	}
	return err
}

// checkDirectories adds a mistake for each added or changed directory that "backend add" would refuse.
func (f *File) checkDirectories(p *Plan, cfg Config) {
	accepted := &mesh.Snapshot{Backends: cfg.Snapshot.Backends.Where(mesh.Directory).Except(p.changedIDs(backendSection))}
	for _, c := range p.changes {
		if c.section != backendSection || c.wanted == nil {
			continue
		}
		if c.wanted.values["files"] != nil {
			f.addError(c.section, c.wanted, p.checkDirectory(c, accepted, cfg))
		} else if c.wanted.values["spa"] != nil {
			f.addError(c.section, c.wanted, &mesh.FieldError{Field: "spa", Message: "needs the key files"})
		}
	}
}

// checkDirectory returns an error if a directory does not fit the accepted ones, or if this POP must not serve it.
// Otherwise it adds the directory to them.
func (p *Plan) checkDirectory(c change, accepted *mesh.Snapshot, cfg Config) error {
	v := c.wanted.values
	b, err := tables.ParseBackend(c.old.id, c.section.row(c.old.id, v), nil, nil)
	if err != nil || b.Deleted { // checkBackend has reported the error
		return nil
	}
	b.Files, b.At = path.Clean(v.text("files")), v.text("pop")
	if err := files.CheckRow(accepted, &b); err != nil {
		return err
	}
	accepted.Backends = accepted.Backends.With(map[string]*mesh.Backend{b.ID: &b})
	if cfg.Files == nil || v["files"] == c.old.values["files"] && v["pop"] == c.old.values["pop"] {
		return nil
	}
	if warning := cfg.Files.Warning(&b); warning != "" {
		p.Warnings = append(p.Warnings, warning)
	}
	return cfg.Force.Lift(cfg.Files.CheckAllowed(&b))
}

// checkPHP returns an error if "backend add" would refuse the key php of b.
func (c change) checkPHP(b mesh.Backend, all []mesh.Service, cfg Config) error {
	v := c.wanted.values
	b.PHP, b.Files, b.SPA = v.text("php"), v.text("files"), v["spa"] == on
	moves := v["php"] != c.old.values["php"] || v["pop"] != c.old.values["pop"]
	checksSocket := moves && cfg.Files != nil
	if err := files.CheckPHP(&b, all); err != nil || !checksSocket {
		return err
	}
	return cfg.Force.Lift(cfg.Files.CheckPHPSocket(&b))
}
