package admin

import (
	"cmp"
	"net/netip"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/node/internal/files"
)

// addFilesAddr gives a new directory without an address a free port, at this POP unless it names another.
func (a *Admin) addFilesAddr(set *api.Patch) error {
	if set.Addr != nil || set.IP != nil || set.Port != nil {
		return nil
	}
	snap := a.router.Snapshot()
	if set.POP == nil && a.cfg.Files != nil {
		set.POP = new(snap.Self.Node)
	}
	refused := func(addr netip.AddrPort) bool { return a.cfg.LoopGuard.OperatorRefusal(snap.Services, addr) != "" }
	addr, err := files.FreeAddr(snap, *cmp.Or(set.POP, new("")), refused)
	if err != nil {
		return &mesh.FieldError{Field: "files", Message: err.Error()}
	}
	set.Addr = new(addr.String())
	return nil
}

// checkDirectory returns an error if a patch names a directory of this POP that it must not serve.
func (a *Admin) checkDirectory(id string, set api.Patch) error {
	var b mesh.Backend
	if old, ok := mesh.SampleBackend(a.router.Snapshot(), id); ok {
		b.At = old.At
	}
	b.At = *cmp.Or(set.POP, &b.At)
	if a.cfg.Files == nil || set.Files == nil ||
		mesh.Tables.Get("backends").Option("files").Field.Read(&b, *set.Files) != nil || b.Files == "" {
		return nil
	}
	return a.cfg.Files.CheckAllowed(&b)
}

// checkFilesRow returns an error if a patch gives a directory rows with which it cannot be served. next has the columns
// of the table backends after the patch.
func (a *Admin) checkFilesRow(next mesh.Backend, set api.Patch, create bool) error {
	snap := a.router.Snapshot()
	if old, ok := mesh.SampleBackend(snap, next.ID); ok && !create {
		next.Files, next.At, next.Registration = old.Files, old.At, old.Registration
	}
	next.Files, next.At = *cmp.Or(set.Files, &next.Files), *cmp.Or(set.POP, &next.At)
	switch {
	case next.Files == "" && set.SPA != nil && *set.SPA:
		return &mesh.FieldError{Field: "spa", Message: "needs --files"}
	case next.Files == "" || cmp.Or(set.Files, set.POP, set.Addr, set.IP) == nil && set.Port == nil:
		return nil
	}
	return files.CheckRow(snap, &next)
}
