package installation

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"syscall"
)

// This file makes sure that only one daemon runs on a routing database.
//
//	l, err := installation.AcquireLock("routing.db") // ErrLocked if another daemon runs
//	err = l.SetHolder("us-1")                        // for the error message of a second daemon
//	l.Release()
//
// The lock is the file <db>.lock. The kernel releases it when the process ends for any reason, so a file
// that is left behind locks nothing.

// ErrLocked is returned if another process has the lock.
var ErrLocked = errors.New("database in use")

// Lock is held while this process runs on a database.
type Lock struct{ file *os.File }

type holder struct {
	PID  int    `json:"pid"`
	Node string `json:"node"`
}

// AcquireLock locks a database. It does not wait.
func AcquireLock(db string) (*Lock, error) {
	f, err := os.OpenFile(db+".lock", os.O_RDWR|os.O_CREATE, 0o644)
	if errors.Is(err, syscall.EROFS) {
		f, err = os.Open(db + ".lock") // enough for flock
	}
	if err != nil {
		return nil, err
	}
	err = syscall.Flock(int(f.Fd()), syscall.LOCK_EX|syscall.LOCK_NB)
	if err == nil {
		return &Lock{f}, nil
	}
	defer f.Close()
	if !errors.Is(err, syscall.EWOULDBLOCK) {
		return nil, fmt.Errorf("cannot lock %s.lock: %w", db, err)
	}
	var h holder
	owner := "another edgeproxy"
	if json.NewDecoder(f).Decode(&h) == nil && h.PID != 0 {
		owner = fmt.Sprintf("POP %s (pid %d)", h.Node, h.PID)
	}
	return nil, fmt.Errorf("%w: %s has locked %s: stop that process, or give this POP its own database with EDGEPROXY_DB_PATH", ErrLocked, owner, db)
}

// SetHolder writes the name of this POP into the file.
func (l *Lock) SetHolder(node string) error {
	body, err := json.Marshal(holder{PID: os.Getpid(), Node: node})
	if err != nil {
		return err
	}
	if err := l.file.Truncate(0); err != nil {
		return err
	}
	_, err = l.file.WriteAt(append(body, '\n'), 0)
	return err
}

// Release releases the lock. It does nothing if l is nil. The file stays: if it were removed, two daemons
// could lock two files of the same name.
func (l *Lock) Release() {
	if l != nil {
		l.file.Close()
	}
}
