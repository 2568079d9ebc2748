package sqlite

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"github.com/edgeproxy/edgeproxy/internal/disk"
)

// identity identifies a file and its state. It differs after the file was replaced or
// overwritten. PRAGMA data_version does not change in these cases: after a replacement, our
// connections still read the old file.
type identity struct {
	dev, ino uint64
	size     int64
	modified time.Time
}

func (i identity) sameFile(o identity) bool { return i.dev == o.dev && i.ino == o.ino }

// identify returns the identity without opening the file.
func identify(path string) (identity, error) {
	fi, err := os.Stat(path)
	if err != nil {
		return identity{}, err
	}
	id := identity{size: fi.Size(), modified: fi.ModTime()}
	if st, ok := fi.Sys().(*syscall.Stat_t); ok {
		id.dev, id.ino = uint64(st.Dev), st.Ino
	}
	return id, nil
}

// checkPath returns an error that explains what is wrong with the path. SQLite only says
// "unable to open database file".
func checkPath(path string) error {
	dir := filepath.Dir(path)
	fi, err := os.Stat(dir)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return fmt.Errorf("cannot open %s: directory %s does not exist: create it (mkdir -p %s) or name another file in EDGEPROXY_DB_PATH", path, dir, dir)
	case err != nil:
		return fmt.Errorf("cannot open %s: %w", path, err)
	case !fi.IsDir():
		return fmt.Errorf("cannot open %s: %s is not a directory: name another file in EDGEPROXY_DB_PATH", path, dir)
	}
	fi, err = os.Stat(path)
	switch {
	case path == "":
		return errors.New("cannot open the routing database: the path is empty: name a file in EDGEPROXY_DB_PATH")
	case errors.Is(err, fs.ErrNotExist):
	case err != nil:
		return fmt.Errorf("cannot open %s: %w", path, err)
	case !fi.Mode().IsRegular():
		return fmt.Errorf("cannot open %s: it is not a regular file: name a file in EDGEPROXY_DB_PATH", path)
	}
	return nil
}

// isOverwritten reports whether another program wrote different content into the open file
// (cp, scp, a shell's >). The log beside it then belongs to another database. It returns
// true only if that is certain: the content is not an SQLite database, or is one without a
// write-ahead log, which our file cannot become while it is open. Otherwise the log is
// kept, because it contains commits of other programs.
func isOverwritten(path string) bool {
	isDatabase, logged, err := readHeader(path)
	return err == nil && !(isDatabase && logged)
}

// readHeader reports whether the file is an SQLite database, and whether that has a
// write-ahead log.
func readHeader(path string) (isDatabase, logged bool, err error) {
	f, err := disk.OpenEvenIfClaimed(path)
	if err != nil {
		return false, false, err
	}
	defer f.Close()
	// https://www.sqlite.org/fileformat2.html, §1.3
	var header [100]byte
	if _, err := io.ReadFull(f, header[:]); errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
		return false, false, nil
	} else if err != nil {
		return false, false, err
	}
	const withLog = 2 // file format version
	return bytes.HasPrefix(header[:], []byte("SQLite format 3\x00")), header[18] == withLog && header[19] == withLog, nil
}

// moveStaleLog renames the log of a killed process if another database, without a log, was moved over
// its file since. SQLite would write the old rows into the new file. The old file may still exist
// under another name, so the log is kept. Call it before the file is opened.
func moveStaleLog(path string) error {
	log, err := walPath(path)
	if err != nil {
		return nil // no file yet
	}
	if id, err := identify(log); err != nil || id.size == 0 {
		return nil
	}
	if isDatabase, logged, err := readHeader(path); err != nil || !isDatabase || logged {
		return nil // SQLite reports any fault of the file
	}
	if err := keepLog(log); err != nil {
		return fmt.Errorf("cannot open %s: failed to move away the write-ahead log of the previous database file: %w", path, err)
	}
	return nil
}

// keepLog is removeLog for a log with rows that its database may need: it keeps it under another name.
func keepLog(log string) error {
	if err := os.Rename(log, damagedName(log, time.Now())); err != nil {
		return err
	}
	return removeLog(log)
}

// removeLog removes the log of a database that no longer exists. SQLite would use it for
// the new file with that name. A program that has opened both already would write the log into the new
// file when it ends, so the log is emptied first.
func removeLog(log string) error {
	if err := os.Truncate(log, 0); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return errors.Join(removeIfExists(log), removeIfExists(strings.TrimSuffix(log, "-wal")+"-shm"))
}

func removeIfExists(path string) error {
	if err := os.Remove(path); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}

// uri returns the file name for SQLite as a URI; mode is rw, rwc or ro. It escapes
// characters that have a meaning in a URI (https://www.sqlite.org/uri.html).
func uri(path, mode string) string {
	if filepath.IsAbs(path) {
		path = "/" + strings.TrimLeft(path, "/") // two slashes would start a host name
	} else {
		path = "./" + path // so that ":memory:" is a file name too
	}
	return "file:" + strings.NewReplacer("%", "%25", "?", "%3f", "#", "%23").Replace(path) + "?mode=" + mode
}
