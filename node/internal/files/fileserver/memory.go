package fileserver

import (
	"bytes"
	"io"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/edgeproxy/edgeproxy/internal/disk"
	"golang.org/x/sys/unix"
)

// Limits of Memory.
const (
	maxMemory   = 16 << 20
	maxKeptFile = 2 << 20
	settleTime  = 2 * time.Second // a younger file is not kept: two writes within one tick of the clock have one ctime
)

// Memory keeps small files and their compressed forms. It is safe for concurrent use.
type Memory struct {
	unreadable sync.Map // by Dir.Path: the last unreadableError
	parsed     parsedFiles
	ignored    ignoredFiles

	mu      sync.Mutex
	files   map[version]*keptFile
	answers map[question]*answer // at most one for each file
	used    int64
}

// NewMemory returns an empty Memory.
func NewMemory() *Memory {
	return &Memory{
		files: map[version]*keptFile{}, answers: map[question]*answer{},
		ignored: ignoredFiles{lines: map[string]map[string]int{}, named: map[string][]string{}},
	}
}

// version identifies the content of a file. Time and size would not: rsync -t and reproducible builds keep both.
type version struct {
	disk.FileID
	size, modified, changed int64
}

func versionOf(s *syscall.Stat_t) version {
	modified, changed := timesOf(s)
	return version{disk.FileID{Device: uint64(s.Dev), Inode: s.Ino}, s.Size, modified, changed}
}

func versionOfStatAt(s *unix.Stat_t) version {
	return version{disk.FileID{Device: uint64(s.Dev), Inode: s.Ino}, s.Size, s.Mtim.Nano(), s.Ctim.Nano()}
}

func (v version) isSettled() bool { return time.Since(time.Unix(0, v.changed)) >= settleTime }

// cost returns the bytes that a file counts for, with room for its compressed form and its answer.
func (v version) cost() int64 { return 2*v.size + 2048 }

type keptFile struct {
	readers        atomic.Int32 // it stays while it has any, so slow clients hold no memory beyond the limit
	load, compress sync.Once
	plain, gzipped []byte   // plain is nil if loading has failed
	asked          question // its key in Memory.answers
}

// open returns the content of a file that was checked, from memory if possible.
func (m *Memory) open(found *handle) (io.ReadSeekCloser, error) {
	v := versionOf(statOf(found.info))
	kept := m.hold(v)
	if kept == nil {
		return found.reopen()
	}
	kept.load.Do(func() {
		if kept.plain = readUnchanged(found); kept.plain == nil {
			m.mu.Lock()
			defer m.mu.Unlock()
			m.removeLocked(v)
		}
	})
	if kept.plain == nil {
		return found.reopen()
	}
	return kept.newReader(), nil
}

// hold returns the entry of a file with one more reader, or nil if it cannot be kept. Random others make room.
func (m *Memory) hold(v version) *keptFile {
	if v.size > maxKeptFile || !v.isSettled() {
		return nil
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.files[v] == nil {
		if !m.makeRoomLocked(v.cost()) {
			return nil
		}
		m.files[v], m.used = &keptFile{}, m.used+v.cost()
	}
	m.files[v].readers.Add(1)
	return m.files[v]
}

func (m *Memory) makeRoomLocked(size int64) bool {
	for v, kept := range m.files {
		if m.used+size <= maxMemory {
			break
		}
		if kept.readers.Load() == 0 {
			m.removeLocked(v)
		}
	}
	return m.used+size <= maxMemory
}

func (m *Memory) removeLocked(v version) {
	delete(m.answers, m.files[v].asked)
	delete(m.files, v)
	m.used -= v.cost()
}

// readUnchanged returns all of a file, or nil if it cannot be read or has changed since it was found.
func readUnchanged(found *handle) []byte {
	file, err := found.reopen()
	if err != nil {
		return nil
	}
	defer file.Close()
	all := make([]byte, found.info.Size())
	_, readErr := io.ReadFull(file, all)
	if after, err := file.Stat(); readErr != nil || err != nil || versionOf(statOf(after)) != versionOf(statOf(found.info)) {
		return nil
	}
	return all
}

// keptReader reads a file in memory.
type keptReader struct {
	bytes.Reader
	file   *keptFile
	closed sync.Once
}

// newReader returns a reader that the caller has counted.
func (f *keptFile) newReader() *keptReader {
	return &keptReader{Reader: *bytes.NewReader(f.plain), file: f}
}

// Bytes returns the whole file. The caller must not change it.
func (r *keptReader) Bytes() []byte { return r.file.plain }

// Gzipped returns the compressed file. Only its first reader calls compress.
func (r *keptReader) Gzipped(compress func([]byte) []byte) []byte {
	r.file.compress.Do(func() { r.file.gzipped = compress(r.file.plain) })
	return r.file.gzipped
}

func (r *keptReader) Close() error {
	r.closed.Do(func() { r.file.readers.Add(-1) })
	return nil
}
