// Package spool keeps the bodies of requests and answers while one side is slower than the other.
//
//	store := spool.NewStore(dir, spool.DefaultLimits, descriptors)
//	buffer := store.NewBuffer(client)   // append and read; memory first, then a file
//	pipe := spool.NewPipe(buffer)       // for a writer that must not wait for its reader
//
// Files have no name, so they vanish with the process however it ends. A buffer that meets a limit loses
// nothing: it keeps its last piece in memory and reports that it is full.
package spool

import (
	"cmp"
	"errors"
	"fmt"
	"math"
	"net/netip"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"
)

// Limits bound the buffers of a Store, in bytes.
type Limits struct {
	BodyMemory, Spill  int64 // of one buffer that can move to a file, and of all those
	Memory             int64 // of all other buffers
	Body, Client, Disk int64 // of one file, the files of one client, and all files
	ClientFiles        int   // a number, not bytes
	Reserve            int64 // stays free on the disk
}

// DefaultLimits are stated in docs/reference/http.md.
var DefaultLimits = Limits{BodyMemory: 256 << 10, Spill: 16 << 20, Memory: 64 << 20, Body: 1 << 30, Client: 2 << 30, ClientFiles: 256, Disk: 8 << 30, Reserve: 512 << 20}

// Descriptors is the share of a process's file descriptors that clients may use.
type Descriptors interface {
	// TakeDescriptor counts one more descriptor. It returns an error if none is left.
	TakeDescriptor() error
	ReleaseDescriptor()
}

// Store counts the memory and the files of all buffers. It is safe for concurrent use.
type Store struct {
	dir         string
	limits      Limits
	descriptors Descriptors
	spillable   atomic.Int64 // memory of the buffers that can use a file; Limits.Spill bounds it
	memory      atomic.Int64 // of the other buffers; Limits.Memory bounds it
	budget      atomic.Int64 // see LimitMemory; 0: none
	unwritten   atomic.Int64 // bytes that are granted, and that the file system does not count yet

	mu       sync.Mutex
	byClient map[netip.Prefix]usage
	stats    Stats
}

// usage is what a client has on the disk.
type usage struct {
	bytes int64
	files int
}

// Stats describes the files of a Store.
type Stats struct {
	Bytes     int64
	Overflows uint64    // times that a buffer could not grow
	Fault     error     // the last cause of an overflow that affects all clients, or nil
	FaultAt   time.Time // when that was
}

// NewStore returns a store whose files are in dir. If dir is "", buffers use only memory.
func NewStore(dir string, limits Limits, descriptors Descriptors) *Store {
	return &Store{dir: dir, limits: limits, descriptors: descriptors, byClient: map[netip.Prefix]usage{}}
}

// Limits returns the limits of the store.
func (s *Store) Limits() Limits { return s.limits }

// LimitMemory lowers Limits.Memory to bytes, and Limits.Spill to a quarter of them. Files on a tmpfs take memory
// too, so bytes is also their limit.
func (s *Store) LimitMemory(bytes int64) { s.budget.Store(bytes) }

func (s *Store) memoryBudget() int64 { return cmp.Or(s.budget.Load(), math.MaxInt64) }

// Stats returns the current figures.
func (s *Store) Stats() Stats {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.stats
}

// errOwnLimit means that a body or its client has reached a limit, which other clients do not notice.
var errOwnLimit = errors.New("the body or its client has reached its limit")

// takeDisk counts more files and bytes of a client, or returns why they do not fit.
func (s *Store) takeDisk(client netip.Prefix, more usage) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	switch has := s.byClient[client]; {
	case has.bytes+more.bytes > s.limits.Client || has.files+more.files > s.limits.ClientFiles:
		return errOwnLimit
	case s.stats.Bytes+more.bytes > s.limits.Disk:
		return fmt.Errorf("the bodies of slow clients take %d MB, which is the limit", s.limits.Disk>>20)
	}
	s.countLocked(client, more)
	return nil
}

func (s *Store) releaseDisk(client netip.Prefix, less usage) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.countLocked(client, usage{-less.bytes, -less.files})
}

func (s *Store) countLocked(client netip.Prefix, more usage) {
	has := s.byClient[client]
	s.stats.Bytes += more.bytes
	if s.byClient[client] = (usage{has.bytes + more.bytes, has.files + more.files}); s.byClient[client].files == 0 {
		delete(s.byClient, client)
	}
}

// checkReserve returns an error if the unwritten bytes would take from the reserve. It asks the file system each
// time, because the other process of an upgrade and other programs fill the same disk.
func (s *Store) checkReserve() error {
	unwritten := s.unwritten.Load() // first: a write that ends meanwhile must be in one of the two figures
	var fs unix.Statfs_t
	if err := unix.Statfs(s.dir, &fs); err != nil {
		return fmt.Errorf("cannot find the free space of %s: %w", s.dir, err)
	}
	const tmpfs = 0x01021994 // as Linux names it
	if fs.Type == tmpfs && s.Stats().Bytes+unwritten > s.memoryBudget() {
		return fmt.Errorf("the directory %q is in memory (tmpfs), so bodies may take only %d MB there", s.dir, s.memoryBudget()>>20)
	}
	if int64(fs.Bavail)*int64(fs.Bsize)-unwritten < s.limits.Reserve {
		return fmt.Errorf("the disk of %s has less than %d MB free", s.dir, s.limits.Reserve>>20)
	}
	return nil
}

func (s *Store) countOverflow(cause error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.stats.Overflows++; cause != errOwnLimit {
		s.stats.Fault, s.stats.FaultAt = cause, time.Now()
	}
}
