package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/edgeproxy/edgeproxy/config"
	"github.com/edgeproxy/edgeproxy/internal/disk"
	"github.com/edgeproxy/edgeproxy/node/internal/listeners"
	"github.com/rs/zerolog"
	"golang.org/x/sys/unix"
)

// TryStart returns the error with which Run would fail to start. It runs the same steps, with an empty
// database in a temporary directory, and closes everything again. It serves no client, contacts no POP, and
// sets up neither anycast addresses nor the overlay.
//
// inUse are the listen addresses of the POP that a start would replace, or none if no POP runs.
func TryStart(ctx context.Context, cfg *config.Config, inUse []string) error {
	dir, err := os.MkdirTemp("", "edgeproxy-check")
	if err != nil { // as in a container with a read-only root
		if dir, err = os.MkdirTemp(filepath.Dir(cfg.DBPath), "edgeproxy-check"); err != nil {
			return fmt.Errorf("cannot create a temporary directory to test whether the POP can start; set TMPDIR to a writable directory: %w", err)
		}
	}
	defer os.RemoveAll(dir)
	trial := trialConfig(cfg, filepath.Join(dir, "routing.db"), inUse)
	err = errors.Join(checkWritable(cfg), copyIdentity(cfg.DBPath, trial.DBPath))
	if err != nil && len(inUse) == 0 { // a POP that runs can be another user's
		return err
	}
	if err := New(trial, Options{}, zerolog.Nop()).startAndStop(ctx); err != nil {
		return errors.New(strings.ReplaceAll(err.Error(), trial.DBPath, cfg.DBPath))
	}
	return nil
}

// trialConfig returns cfg with another database, and with free ports instead of those in use.
func trialConfig(cfg *config.Config, db string, inUse []string) *config.Config {
	trial := *cfg
	trial.DBPath, trial.DNSAddr, trial.Anycast, trial.WG = db, cfg.DNSListen(), nil, config.Off
	for _, addr := range []*string{&trial.Listen, &trial.APIAddr, &trial.DNSAddr, &trial.GossipAddr, &trial.SyncAddr} {
		host, port, err := net.SplitHostPort(*addr)
		if err == nil && slices.ContainsFunc(inUse, func(used string) bool { return strings.HasSuffix(used, ":"+port) }) {
			*addr = net.JoinHostPort(host, "0")
		}
	}
	return &trial
}

func (n *Node) startAndStop(ctx context.Context) (err error) {
	defer func() { err = errors.Join(err, n.stop()) }()
	if err := n.start(ctx); err != nil || !n.cfg.Explicit("gossip_addr") {
		return err
	}
	// Not by joinMesh, because other POPs would take this one for alive.
	ln, err := listeners.Listen(ctx, n.cfg, "gossip_addr", n.cfg.GossipAddr, true, n.log)
	if err == nil {
		err = ln.Close()
	}
	return err
}

// checkWritable returns an error if a start must write to the database or create it, and cannot.
func checkWritable(cfg *config.Config) error {
	switch err := unix.Access(cfg.DBPath, unix.W_OK); {
	case errors.Is(err, fs.ErrNotExist):
		if err := unix.Access(filepath.Dir(cfg.DBPath), unix.W_OK); err != nil {
			return fmt.Errorf("cannot create %s: %w: create its directory and make it writable, or name another file in EDGEPROXY_DB_PATH", cfg.DBPath, err)
		}
	case errors.Is(err, fs.ErrPermission) && cfg.StrictLimits:
		return errStrictReadOnly
	}
	return nil
}

// copyIdentity copies the files beside a database that can prevent a start, with their modes.
func copyIdentity(from, to string) error {
	for _, suffix := range []string{".node", ".key", ".keys", ".expel"} {
		info, err := os.Stat(from + suffix)
		if errors.Is(err, fs.ErrNotExist) {
			continue
		}
		body, readErr := disk.ReadFile(from + suffix)
		if err := cmp.Or(err, readErr); err != nil {
			return err
		}
		if err := errors.Join(os.WriteFile(to+suffix, body, 0o600), os.Chmod(to+suffix, info.Mode().Perm())); err != nil {
			return err
		}
	}
	return nil
}
