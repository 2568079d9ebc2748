package disk

import (
	"errors"
	"io"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"syscall"
)

// A process that closes any descriptor of a file loses all its POSIX locks on that file. If they were SQLite's, the next
// sqlite3 removes the log that this process still writes: https://www.sqlite.org/howtocorrupt.html, §2.2.
// So each connection claims the files of its database, and File.Close leaves a descriptor open while its file is claimed.

// These variables are global because the locks belong to the process.
var (
	claimsMu  sync.Mutex // guards the three maps, and the fields of each Claim
	claims    = map[*Claim]bool{}
	postponed = map[*os.File]FileID{} // descriptors that Release closes
	closing   = map[*os.File]FileID{} // descriptors that File.Close is closing, without the mutex because a network file system can hang
	closeDone = sync.NewCond(&claimsMu)
)

// FileID identifies a file or directory, also behind a bind mount or a hard link.
type FileID struct{ Device, Inode uint64 }

// IDOf returns the ID of the file that os.Stat or File.Stat has described.
func IDOf(info fs.FileInfo) FileID {
	stat := info.Sys().(*syscall.Stat_t)
	return FileID{uint64(stat.Dev), stat.Ino}
}

// Claim protects the locks of one SQLite connection: those on the database, its log and the log's index.
type Claim struct {
	path   string   // of the database, without links
	pinned []FileID // nil until Pin
}

// ClaimDatabase claims the files that have the names of a database, also those that SQLite has yet to create.
// Call it before a connection opens the database, and Release after the connection has closed.
func ClaimDatabase(path string) *Claim {
	if real, err := filepath.EvalSymlinks(path); err == nil {
		path = real
	}
	c := &Claim{path: path}
	claimsMu.Lock()
	defer claimsMu.Unlock()
	claims[c] = true
	for slices.ContainsFunc(slices.Collect(maps.Values(closing)), c.hasLocked) {
		closeDone.Wait()
	}
	return c
}

// Pin ties the claim to the files that have the names now. Call it when the connection has opened them. The claim then
// follows a file that is moved, and IsClaimed needs no system call for it.
func (c *Claim) Pin() {
	ids := c.namedFiles()
	claimsMu.Lock()
	defer claimsMu.Unlock()
	c.pinned = ids
}

// Release ends the claim, and closes the descriptors that only it has kept open.
func (c *Claim) Release() {
	claimsMu.Lock()
	defer claimsMu.Unlock()
	delete(claims, c)
	for f, id := range postponed {
		if !isClaimedLocked(id) {
			f.Close()
			delete(postponed, f)
		}
	}
}

func (c *Claim) namedFiles() (ids []FileID) {
	for _, suffix := range []string{"", "-wal", "-shm"} {
		if info, err := os.Stat(c.path + suffix); err == nil {
			ids = append(ids, IDOf(info))
		}
	}
	return ids
}

func (c *Claim) hasLocked(id FileID) bool {
	if c.pinned == nil {
		return slices.Contains(c.namedFiles(), id)
	}
	return slices.Contains(c.pinned, id)
}

// IsClaimed reports whether a file belongs to a database that this process has open.
func IsClaimed(id FileID) bool {
	claimsMu.Lock()
	defer claimsMu.Unlock()
	return isClaimedLocked(id)
}

func isClaimedLocked(id FileID) bool {
	for c := range claims {
		if c.hasLocked(id) {
			return true
		}
	}
	return false
}

// File is a file that was opened for reading, and can be closed without harm to a database.
type File struct {
	*os.File
	id FileID
}

// NewFile returns the File for an open file with this ID.
func NewFile(f *os.File, id FileID) *File { return &File{f, id} }

// Close closes the file. If the file is claimed, the descriptor stays open until the last claim is released.
func (f *File) Close() error {
	claimsMu.Lock()
	defer claimsMu.Unlock()
	if isClaimedLocked(f.id) {
		postponed[f.File] = f.id
		return nil
	}
	closing[f.File] = f.id
	claimsMu.Unlock()
	err := f.File.Close()
	claimsMu.Lock()
	delete(closing, f.File)
	closeDone.Broadcast()
	return err
}

// ErrClaimed is the cause of Open's error for a claimed file.
var ErrClaimed = errors.New("the file is part of the POP's database: name another file")

// Open is like os.Open, but refuses a claimed file, so that repeated calls do not pile up descriptors.
func Open(path string) (*File, error) {
	if info, err := os.Stat(path); err == nil && IsClaimed(IDOf(info)) {
		return nil, &fs.PathError{Op: "open", Path: path, Err: ErrClaimed}
	}
	return OpenEvenIfClaimed(path)
}

// OpenEvenIfClaimed is Open for code that means to read a database's own file. Each call holds a descriptor until the
// database is closed, so it is only for rare events.
func OpenEvenIfClaimed(path string) (*File, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	info, err := f.Stat()
	if err != nil {
		return nil, errors.Join(err, f.Close())
	}
	return NewFile(f, IDOf(info)), nil
}

// OpenLog opens the write-ahead log of a database. SQLite has no lock on that file, so its descriptor can be closed at once.
func OpenLog(path string) (*os.File, error) { return os.Open(path) }

// ReadFile is like os.ReadFile, but uses Open.
func ReadFile(path string) ([]byte, error) {
	f, err := Open(path)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	return io.ReadAll(f)
}
