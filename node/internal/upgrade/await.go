package upgrade

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"syscall"

	"github.com/edgeproxy/edgeproxy/internal/handover"
)

// Await reports to the old process that this one, of the given version, is ready. It returns when the
// old process has released everything that only one process can have.
func Await(ctx context.Context, inherited *handover.Inherited, version string) error {
	if err := inherited.Ready(version); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, servingTimeout)
	defer cancel()
	return inherited.Await(ctx)
}

// CheckDiskSpace returns an error if the disk of the database is full, because the new
// process may have to add tables after Await. It ignores other write errors: a POP can run on a read-only disk.
func CheckDiskSpace(db string) error {
	f, err := os.CreateTemp(filepath.Dir(db), filepath.Base(db)+".room.*")
	if err == nil {
		_ = os.Remove(f.Name())
		_, err = f.Write(make([]byte, 64<<10))
		err = errors.Join(err, f.Sync(), f.Close())
	}
	if errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EDQUOT) {
		return fmt.Errorf("not enough disk space in the directory of %s: %w", db, err)
	}
	return nil
}
