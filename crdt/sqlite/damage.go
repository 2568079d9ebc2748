package sqlite

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/edgeproxy/edgeproxy/internal/disk"
)

// checkIntegrity returns ErrDamaged if SQLite finds damage in the file. It checks the
// structure, and that indexes match their tables: a changed key would otherwise be read as
// a row that was never written. It takes 0.13 s for 100,000 backends, less than reading
// them. SQLite misses a wrong page type in an empty table, so such a file is not moved aside.
func (s *Store) checkIntegrity(ctx context.Context, c *conn) error {
	rows, err := c.QueryContext(ctx, "PRAGMA integrity_check(20)")
	if err != nil {
		return s.integrityError(err)
	}
	defer rows.Close()
	var wrong []string
	for rows.Next() {
		var line string
		if err := rows.Scan(&line); err != nil {
			return s.integrityError(err)
		}
		if line != "ok" && !isConstraintFinding(line) {
			wrong = append(wrong, line)
		}
	}
	if err := rows.Err(); err != nil {
		return s.integrityError(err)
	}
	rows.Close()
	if len(wrong) == 0 {
		own, err := checkReplicaSchema(ctx, c)
		if err != nil {
			return s.explain("check", err)
		}
		if own != "" {
			wrong = []string{own}
		}
	}
	if len(wrong) > 0 {
		return fmt.Errorf("integrity check of %s failed: %w: %s: restore it from a backup", s.path, ErrDamaged, strings.Join(wrong[:min(len(wrong), 3)], "; "))
	}
	return nil
}

// integrityError converts an error of the check itself. It returns nil for errors that say
// nothing about the file, such as an index that uses an unknown function.
func (s *Store) integrityError(err error) error {
	switch resultCode(err) {
	case codeCorrupt, codeNotADB, codeInterrupt, 0:
		return s.explain("check", err)
	}
	return nil
}

// isConstraintFinding reports whether a finding is about a value that violates the
// constraints of the operator's own table. Such a file is not damaged.
func isConstraintFinding(line string) bool {
	about, where, found := strings.Cut(line, " in ")
	if !found || strings.HasPrefix(where, "crdt_") {
		return false
	}
	for _, kind := range []string{"NULL value", "CHECK constraint failed", "NUMERIC value", "TEXT value", "non-"} {
		if strings.HasPrefix(about, kind) {
			return true
		}
	}
	return false
}

// MoveAside renames a damaged database and its write-ahead log, and returns the new name:
// routing.db.20261126T054200Z.damaged. No process may have the file open. The readable part
// can still be recovered from there.
func MoveAside(path string, at time.Time) (aside string, err error) {
	real, err := filepath.EvalSymlinks(path)
	if err != nil {
		return "", fmt.Errorf("cannot rename the damaged database file %s: %w", path, err)
	}
	aside = damagedName(real, at)
	// The file first: SQLite deletes a log that has no database file.
	for _, part := range []string{"", "-wal", "-shm"} {
		if err := os.Rename(real+part, aside+part); err != nil && (part == "" || !errors.Is(err, os.ErrNotExist)) {
			return "", fmt.Errorf("cannot rename the damaged database file %s: %w", path, err)
		}
	}
	return aside, syncFile(filepath.Dir(real))
}

// damagedName returns a file name that does not exist yet.
func damagedName(path string, at time.Time) string {
	stem := path + at.UTC().Format(".20060102T150405Z")
	name := stem + ".damaged"
	for n := 2; ; n++ {
		if _, err := os.Lstat(name); err != nil {
			return name
		}
		name = fmt.Sprintf("%s-%d.damaged", stem, n)
	}
}

// LostLog describes the part of the write-ahead log that could not be read at Open, or
// returns "" if the log was intact. SQLite ignores everything after the first damaged
// frame, without an error.
func (s *Store) LostLog() string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.lostLog
}

// saveDamagedLog copies the write-ahead log if an earlier process left a damaged one,
// because the next write will overwrite it.
func (s *Store) saveDamagedLog(at time.Time) {
	log, err := walPath(s.path)
	if err != nil {
		return // no file yet
	}
	if isLogRemoved(log) {
		s.lostLog = "the database's write-ahead log was removed; it held the changes of the last seconds before the POP stopped"
	}
	lost, err := lostFrames(log)
	if err != nil || lost == 0 {
		return
	}
	aside := damagedName(log, at)
	if err := copyLog(log, aside); err != nil {
		aside = "nowhere: " + err.Error()
	}
	s.lostLog = fmt.Sprintf("the database's write-ahead log is damaged, and %d of its pages are lost; the log is kept at %s", lost, aside)
}

// isLogRemoved reports whether the index of a log exists without the log. SQLite removes the index first.
func isLogRemoved(log string) bool {
	_, logErr := os.Stat(log)
	_, indexErr := os.Stat(strings.TrimSuffix(log, "-wal") + "-shm")
	return errors.Is(logErr, fs.ErrNotExist) && indexErr == nil
}

func copyLog(from, to string) (err error) {
	in, err := disk.OpenLog(from)
	if err != nil {
		return err
	}
	defer in.Close()
	out, err := os.OpenFile(to, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return err
	}
	_, err = io.Copy(out, in)
	return errors.Join(err, out.Close())
}
