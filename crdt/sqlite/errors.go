package sqlite

import (
	"database/sql"
	"database/sql/driver"
	"errors"
	"fmt"
	"strings"
)

// Errors that callers test for. Each is wrapped in a message that names the file, the fault
// and the remedy.
var (
	ErrVanished = errors.New("database file is missing")
	ErrReadOnly = errors.New("database is read-only")
	ErrNewer    = errors.New("database file was written by a newer version of edgeproxy")
	ErrShape    = errors.New("unexpected table schema in the database")
	ErrLocked   = errors.New("database is locked")
	ErrDamaged  = errors.New("file is not a valid SQLite database")
	ErrFull     = errors.New("disk is full")
	ErrUntimed  = errors.New("this POP cannot timestamp changes until it has checked its clock against another POP: waiting for the first contact")
)

// Primary result codes, https://www.sqlite.org/rescode.html.
const (
	codeError      = 1
	codeBusy       = 5
	codeLocked     = 6
	codeNoMem      = 7
	codeReadOnly   = 8
	codeInterrupt  = 9
	codeIO         = 10
	codeCorrupt    = 11
	codeFull       = 13
	codeCantOpen   = 14
	codeConstraint = 19
	codeNotADB     = 26
)

// needsReopen reports whether the connection or the file may be broken, so that reopening
// can help. That is so for every error of SQLite except a lock, a full disk, a file that cannot be
// written, an interrupted statement and a row that a constraint refuses.
func needsReopen(err error) bool {
	switch resultCode(err) {
	case 0:
		return errors.Is(err, sql.ErrConnDone) || errors.Is(err, driver.ErrBadConn)
	case codeBusy, codeLocked, codeReadOnly, codeInterrupt, codeFull, codeConstraint:
		return false
	}
	return true
}

// explain adds the file name and the remedy to an error of the driver. It also counts the lock timeouts.
func (s *Store) explain(doing string, err error) error {
	if err == nil {
		return nil
	}
	kind, remedy := error(nil), ""
	code := resultCode(err)
	if code == codeError && strings.Contains(err.Error(), "unsupported file format") {
		code = codeCorrupt // the file names a table format that does not exist
	}
	switch code {
	case codeBusy, codeLocked:
		s.lockProgress.Add(1)
		kind, remedy = ErrLocked, "another process holds the lock; end its transaction (fuser "+s.path+" shows the process)"
	case codeReadOnly:
		kind, remedy = ErrReadOnly, "give this user write permission for the file and its directory, and for its -wal and -shm files"
	case codeCorrupt:
		kind, remedy = ErrDamaged, "restore it from a backup, or move it away to start with an empty database"
	case codeNotADB:
		kind, remedy = ErrDamaged, "set EDGEPROXY_DB_PATH to another file, or move this file away"
	case codeFull:
		kind, remedy = ErrFull, "free some space on the disk; nothing was written"
	case codeCantOpen:
		return fmt.Errorf("cannot %s %s: %w: check that the path is a file and that this user may read and write it and its directory", doing, s.path, err)
	default:
		return fmt.Errorf("cannot %s %s: %w", doing, s.path, err)
	}
	return fmt.Errorf("cannot %s %s: %w (%w): %s", doing, s.path, kind, err, remedy)
}
