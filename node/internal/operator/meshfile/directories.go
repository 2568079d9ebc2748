package meshfile

import (
	"path"

	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/node/internal/backends/files"
	"github.com/edgeproxy/edgeproxy/node/internal/rows/backendrows"
)

// checkDirectories adds a mistake for each added or changed directory that "backend add" would refuse.
func (f *File) checkDirectories(p *Plan, cfg Config) {
	accepted, changed := &mesh.Snapshot{}, p.changedIDs(backendSection)
	for i := range cfg.Snapshot.Backends {
		if b := &cfg.Snapshot.Backends[i]; b.Files != "" && !changed[b.ID] {
			accepted.Backends = append(accepted.Backends, *b)
		}
	}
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
	b, err := backendrows.Parse(c.old.id, c.section.row(c.old.id, v), nil, nil)
	if err != nil || b.Deleted { // checkBackend has reported the error
		return nil
	}
	dir, _ := v["files"].(string)
	b.Files = path.Clean(dir)
	b.At, _ = v["pop"].(string)
	if err := files.CheckRow(accepted, &b); err != nil {
		return err
	}
	accepted.Backends = append(accepted.Backends, b)
	if cfg.Files == nil || v["files"] == c.old.values["files"] && v["pop"] == c.old.values["pop"] {
		return nil
	}
	if warning := cfg.Files.Warning(&b); warning != "" {
		p.Warnings = append(p.Warnings, warning)
	}
	if cfg.Force {
		return nil
	}
	return cfg.Files.CheckAllowed(&b)
}
