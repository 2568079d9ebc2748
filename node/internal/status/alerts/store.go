package alerts

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"time"

	"github.com/edgeproxy/edgeproxy/internal/disk"
	"github.com/edgeproxy/edgeproxy/node/internal/status/alerts/schedule"
)

const (
	storeRetry  = 15 * time.Second
	stopTimeout = time.Second // so that a disk that hangs does not hold up a stop
)

// startStore runs store in its own goroutine, so that no message waits for the disk. Call wait when ctx has ended.
func (a *Alerts) startStore(ctx context.Context) (wait func()) {
	done := make(chan struct{})
	go func() {
		defer close(done)
		a.store(ctx)
	}()
	return func() {
		select {
		case <-done:
		case <-time.After(stopTimeout):
		}
	}
}

// store does all that needs the disk, after each change and until ctx ends.
func (a *Alerts) store(ctx context.Context) {
	file, unused, failed := ledgerFile{path: a.cfg.File}, orphans{}, false
	a.merge(file.read())
	for {
		var retry <-chan time.Time
		if failed || len(unused) > 0 {
			retry = time.After(storeRetry)
		}
		select {
		case <-a.mustStore:
		case <-retry:
		case <-ctx.Done():
			_ = file.write(a.ledger()) // at worst a message comes twice
			return
		}
		err := errors.Join(file.write(a.ledger()), a.shareURLs(ctx), a.deleteOrphans(ctx, unused))
		if err != nil && !failed && ctx.Err() == nil {
			a.log.Warn().Err(err).Msg("cannot store the state of alerts, retrying; they are still sent")
		}
		failed = err != nil
	}
}

// ledgerFile keeps the ledger through a restart. A table would not do, because alerts must work with a full disk.
type ledgerFile struct {
	path    string
	content []byte
}

// read returns the ledger, or none if the file is missing or damaged.
func (f *ledgerFile) read() (l schedule.Ledger) {
	if f.content, _ = disk.ReadFile(f.path); json.Unmarshal(f.content, &l) != nil {
		return nil
	}
	return l
}

func (f *ledgerFile) write(l schedule.Ledger) error {
	content, err := json.Marshal(l)
	if err != nil || len(l) == 0 || bytes.Equal(content, f.content) {
		return err
	}
	if err = disk.WriteFile(f.path, content, 0o600); err == nil {
		f.content = content
	}
	return err
}
