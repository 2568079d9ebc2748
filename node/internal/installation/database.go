package installation

import (
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"time"

	"github.com/edgeproxy/edgeproxy/config"
	"github.com/edgeproxy/edgeproxy/crdt/sqlite"
	"github.com/edgeproxy/edgeproxy/gossip/peers"
	"github.com/edgeproxy/edgeproxy/internal/disk"
	"github.com/rs/zerolog"
)

// OpenDatabase opens the database. If it was damaged since this POP last used it and other POPs are known, it
// is moved aside and the other POPs fill a new one. So nothing wrong is replicated. If no other POP is known,
// OpenDatabase returns an error and keeps the file, because parts may be readable. repaired describes the
// damage, if there was any. now is this machine's clock.
func (i *Installation) OpenDatabase(ctx context.Context, cfg *config.Config, now func() time.Time, log zerolog.Logger) (store *sqlite.Store, repaired string, err error) {
	if os.Getenv("SSL_CERT_DIR") != "" {
		_, _ = x509.SystemCertPool() // it opens all files of that directory once, which must not drop the database's locks later
	}
	path := cfg.DBPath
	_, logErr := os.Stat(path + "-wal")
	if store, err = i.open(ctx, path); err == nil {
		lost := store.LostLog()
		if lost != "" {
			log.Error().Str("db", path).Str("lost", lost).Msg("write-ahead log of the routing database was damaged: its changes are lost unless they had reached another POP")
		} else if i.Dirty && !i.Clean && errors.Is(logErr, fs.ErrNotExist) {
			lost = "the last stop was not clean, and the write-ahead log is gone: the last changes are lost, unless a program such as sqlite3 has merged the log into the database"
			log.Warn().Str("db", path).Msg(lost)
		}
		return store, lost, nil
	}
	if !errors.Is(err, sqlite.ErrDamaged) || i.Epoch == 0 { // this POP never used the file: the setting may name a wrong one
		return nil, "", err
	}
	if known, _ := peers.Open(path+".peers", disk.WriteJSON); len(cfg.Join) == 0 && len(known.List()) == 0 {
		return nil, "", fmt.Errorf("%w; this POP knows no other POP to copy the data from: try sqlite3 %s .recover, or name another POP in EDGEPROXY_JOIN", err, path)
	}
	movedTo, moveErr := sqlite.MoveAside(path, now())
	if moveErr != nil {
		return nil, "", errors.Join(err, moveErr)
	}
	log.Error().Err(err).Str("db", path).Str("moved_to", movedTo).Msg("routing database was damaged and has been moved aside, copying the data from the other POPs")
	store, err = sqlite.Open(ctx, path)
	return store, "the database was damaged: moved to " + movedTo + "; a new database is filled from the other POPs", err
}

// open lets only the first store of a process pause. A later one replaces a store that is stuck, and would wait for
// ever for its lock.
func (i *Installation) open(ctx context.Context, path string) (*sqlite.Store, error) {
	if isFirst := !i.opened.Swap(true); isFirst && i.HasRun() {
		return sqlite.OpenUsed(ctx, path)
	}
	return sqlite.Open(ctx, path)
}
