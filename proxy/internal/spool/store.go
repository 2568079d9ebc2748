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
	"errors"
	"fmt"
	"net/netip"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"
)

// Limits bound the buffers of a Store, in bytes.
type Limits struct {
	BodyMemory, Spill  int64 // of one buffer, and of all buffers, from which on a growing buffer moves to a file
	Memory             int64 // of all buffers
	Body, Client, Disk int64 // of one file, the files of one client, and all files
	Reserve            int64 // stays free on the disk
}

// DefaultLimits are stated in docs/reference/http.md.
var DefaultLimits = Limits{BodyMemory: 256 << 10, Spill: 16 << 20, Memory: 64 << 20, Body: 1 << 30, Client: 2 << 30, Disk: 8 << 30, Reserve: 512 << 20}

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
	memory      atomic.Int64
	unwritten   atomic.Int64 // bytes that are granted, and that the file system does not count yet

	mu       sync.Mutex
	byClient map[netip.Prefix]int64
	stats    Stats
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
	return &Store{dir: dir, limits: limits, descriptors: descriptors, byClient: map[netip.Prefix]int64{}}
}

// Limits returns the limits of the store.
func (s *Store) Limits() Limits { return s.limits }

// Stats returns the current figures.
func (s *Store) Stats() Stats {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.stats
}

// errOwnLimit means that a body or its client has reached a limit, which other clients do not notice.
var errOwnLimit = errors.New("the body or its client has reached its limit")

// takeMemory counts n more bytes of memory. It returns false if the sum would exceed limit.
func (s *Store) takeMemory(n, limit int64) bool {
	if s.memory.Add(n) > limit {
		s.memory.Add(-n)
		return false
	}
	return true
}

// takeDisk counts n more bytes in the files of a client, or returns why they do not fit.
func (s *Store) takeDisk(client netip.Prefix, n int64) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	switch {
	case s.byClient[client]+n > s.limits.Client:
		return errOwnLimit
	case s.stats.Bytes+n > s.limits.Disk:
		return fmt.Errorf("the bodies of slow clients take %d MB, which is the limit", s.limits.Disk>>20)
	}
	s.byClient[client] += n
	s.stats.Bytes += n
	return nil
}

func (s *Store) releaseDisk(client netip.Prefix, n int64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.stats.Bytes -= n
	if s.byClient[client] -= n; s.byClient[client] == 0 {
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
