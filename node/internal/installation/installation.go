// Package installation stores the name of a POP and the identity of its database in files beside the
// database, so that they survive restarts.
//
//	i, err := installation.Open(cfg, now)
//	store, repaired, err := i.OpenDatabase(ctx, cfg, now, log)
//	err = i.Save(life) // before the database gets that identity
//
// It also locks the database (lock.go), checks its mount (mount.go), protects files with secrets (secrets.go), records that the
// POP has left (left.go), and finds out whether a container ends with this process (container.go).
package installation

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"sync/atomic"
	"time"

	"github.com/edgeproxy/edgeproxy/config"
	"github.com/edgeproxy/edgeproxy/crdt/sqlite"
	"github.com/edgeproxy/edgeproxy/internal/disk"
)

// Files beside the database:
//
//	<db>.lock   held while a daemon runs on the database
//	<db>.node   name and installation of this POP
//	<db>.key    private key that proves the name
//	<db>.keys   cluster keys
//	<db>.peers  the other POPs
//	<db>.serf   state of the membership
//	<db>.wg     WireGuard key of the overlay
//	<db>.hosts  last addresses of the backends' host names
//	<db>.pop    addresses of this POP, for the command line
//	<db>.requests  failed and slow HTTP requests

// Installation is the content of <db>.node: the name of this POP and the identity of its
// database as loaded at the start. Later changes are only written to the file.
type Installation struct {
	path string
	sqlite.Life
	Generated bool        // the name was generated, now or at an earlier start
	saved     bool        // the file has this name already
	opened    atomic.Bool // OpenDatabase was called
	abandoned atomic.Bool // set by Abandon: the file must not be written any more

	// Incarnation is the number of this process. It is greater than that of every earlier
	// process, even if the clock was set back, because other POPs believe the greatest one.
	// If it could not be saved and the clock is set back, they ignore the next process's counts for a minute.
	Incarnation uint64
}

// installationFile is the JSON in <db>.node.
type installationFile struct {
	Node  string `json:"node"`
	Made  bool   `json:"made_up,omitempty"`
	Epoch uint32 `json:"epoch,omitempty"`
	Nonce string `json:"nonce,omitempty"`
	Clean bool   `json:"clean,omitempty"`
	Dirty bool   `json:"dirty,omitempty"`

	Changes uint64 `json:"changes,omitempty"`

	Incarnation uint64 `json:"incarnation,omitempty"`
}

// Open determines the name of this POP: the configured one, or the one in the
// file, or a new one. now is this machine's clock. It writes nothing.
func Open(cfg *config.Config, now time.Time) (*Installation, error) {
	i := &Installation{path: cfg.DBPath + ".node"}
	var f installationFile
	switch body, err := disk.ReadFile(i.path); {
	case err == nil:
		if err := json.Unmarshal(body, &f); err != nil || f.Node == "" {
			return nil, fmt.Errorf("cannot use %s: the file does not contain this POP's name: restore the file, or remove it to get a new name", i.path)
		}
		i.saved = true
	case !errors.Is(err, fs.ErrNotExist):
		return nil, fmt.Errorf("cannot read this POP's name: %w", err)
	}
	i.Life = sqlite.Life{Node: f.Node, Epoch: f.Epoch, Nonce: f.Nonce, Clean: f.Clean, Dirty: f.Dirty, Changes: f.Changes}
	i.Generated = f.Made
	i.Incarnation = max(uint64(now.UnixNano()), f.Incarnation+1)
	switch {
	case cfg.NodeID != "" && cfg.Ephemeral:
		if !config.POPNameHasBase(f.Node, cfg.NodeID) { // an empty disk has a new key, which cannot take an old name
			i.Node, i.Generated, i.saved = config.GeneratePOPName(cfg.NodeID), true, false
		}
	case cfg.NodeID != "":
		i.saved = i.saved && f.Node == cfg.NodeID && !f.Made
		i.Node, i.Generated = cfg.NodeID, false
	case f.Node == "":
		i.Node, i.Generated = config.GeneratePOPName(cfg.Region), true
	}
	return i, nil
}

// HasRun reports whether this POP has run before under its name.
func (i *Installation) HasRun() bool { return i.saved && i.Epoch != 0 }

// SaveIfNeeded writes the file. If the database is read-only, it does so only if the name
// is not in the file yet.
func (i *Installation) SaveIfNeeded(readOnly bool) error {
	if i.saved && readOnly {
		return nil
	}
	return i.Save(i.Life)
}

// Save writes the file and returns when it is on the disk.
func (i *Installation) Save(next sqlite.Life) error {
	if i.abandoned.Load() {
		return nil
	}
	return disk.WriteJSON(i.path, installationFile{Node: next.Node, Made: i.Generated, Epoch: next.Epoch, Nonce: next.Nonce, Clean: next.Clean, Dirty: next.Dirty, Changes: next.Changes, Incarnation: i.Incarnation})
}

// IsAbandoned reports whether Abandon was called.
func (i *Installation) IsAbandoned() bool { return i.abandoned.Load() }

// Abandon removes a generated name that another POP has, because this POP is a copy of that
// one. The next start generates a new name and a new key.
func (i *Installation) Abandon(db string) error {
	i.abandoned.Store(true)
	var errs []error
	for _, file := range []string{i.path, db + ".key", db + ".serf", db + ".wg"} {
		if err := os.Remove(file); err != nil && !errors.Is(err, fs.ErrNotExist) {
			errs = append(errs, err)
		}
	}
	return errors.Join(errs...)
}
