package spool

import (
	"fmt"
	"net/netip"
	"os"
)

// Buffer holds bytes: few in memory, more in a file. It is not safe for concurrent use. The zero value is empty, and
// must not be appended to.
type Buffer struct {
	store     *Store
	client    netip.Prefix // invalid if the buffer may not have a file
	maxMemory int32        // short, because each request has a Buffer
	batches   bool         // it collects bytes in memory also while it has a file
	isLent    bool         // Bytes has returned memory, which therefore must not go back to the pool

	file     *os.File
	fileSize int64  // counted by the store; it never shrinks
	inFile   int64  // the first bytes are in the file
	memory   []byte // and these follow them
}

// NewBuffer returns a buffer that can move to a file. All addresses of an IPv6 /64 count as one client.
func (s *Store) NewBuffer(client netip.Addr) Buffer {
	if s.dir == "" {
		return s.NewMemoryBuffer(s.limits.BodyMemory)
	}
	prefix, _ := client.Prefix(min(client.BitLen(), 64)) // the length is valid
	return Buffer{store: s, client: prefix, maxMemory: int32(s.limits.BodyMemory)}
}

// NewUploadBuffer is NewBuffer for a body that is received whole before it is sent on. It makes fewer and larger writes to its file.
func (s *Store) NewUploadBuffer(client netip.Addr) Buffer {
	b := s.NewBuffer(client)
	b.batches = true
	return b
}

// NewMemoryBuffer returns a buffer for up to limit bytes that never has a file.
func (s *Store) NewMemoryBuffer(limit int64) Buffer {
	return Buffer{store: s, maxMemory: int32(limit)}
}

// Len returns the number of bytes in the buffer.
func (b *Buffer) Len() int64 { return b.inFile + int64(len(b.memory)) }

// Bytes returns the contents, or nil if some are in a file. They stay valid after Release.
func (b *Buffer) Bytes() []byte {
	if b.inFile > 0 {
		return nil
	}
	b.isLent = true
	return b.memory
}

// Append adds p in any case. It returns false if p is beyond a limit. Then nothing more may be added.
func (b *Buffer) Append(p []byte) bool {
	if len(p) == 0 {
		return true
	}
	if mayUseMemory := b.inFile == 0 || b.batches; mayUseMemory && b.growMemory(len(p)) {
		b.memory = append(b.memory, p...)
		return true
	}
	if b.client.IsValid() {
		err := b.spill(p)
		if err == nil {
			return true
		}
		b.store.countOverflow(err)
	}
	before := cap(b.memory)
	b.memory = append(b.memory, p...)
	used, _ := b.sharedMemory()
	used.Add(int64(cap(b.memory) - before))
	return false
}

// spill moves the bytes in memory to the file, and adds p there.
func (b *Buffer) spill(p []byte) error {
	if err := b.writeFile(b.memory); err != nil {
		return err
	}
	b.releaseMemory()
	return b.writeFile(p)
}

// writeFile adds p to the bytes in the file.
func (b *Buffer) writeFile(p []byte) error {
	if more := b.inFile + int64(len(p)) - b.fileSize; more > 0 {
		b.store.unwritten.Add(more)
		defer b.store.unwritten.Add(-more)
		if err := b.growFile(more); err != nil {
			return err
		}
	}
	if len(p) == 0 {
		return nil
	}
	if _, err := b.file.WriteAt(p, b.inFile); err != nil {
		return err
	}
	b.inFile += int64(len(p))
	return nil
}

// growFile counts n more bytes for the file, and creates it if there is none.
func (b *Buffer) growFile(n int64) (err error) {
	s := b.store
	if b.fileSize+n > s.limits.Body {
		return errOwnLimit
	}
	if err := s.checkReserve(); err != nil {
		return err
	}
	more := usage{bytes: n}
	if b.file == nil {
		more.files = 1
	}
	if err := s.takeDisk(b.client, more); err != nil {
		return err
	}
	if b.file == nil {
		if b.file, err = s.createFile(); err != nil {
			s.releaseDisk(b.client, more)
			return err
		}
	}
	b.fileSize += n
	return nil
}

func (s *Store) createFile() (*os.File, error) {
	if err := s.descriptors.TakeDescriptor(); err != nil {
		return nil, err
	}
	file, err := createNameless(s.dir)
	if err != nil {
		s.descriptors.ReleaseDescriptor()
		return nil, fmt.Errorf("cannot create a file in %s: %w", s.dir, err)
	}
	return file, nil
}

// createAndRemove returns a new file whose name is removed.
func createAndRemove(dir string) (*os.File, error) {
	file, err := os.CreateTemp(dir, ".body-")
	if err == nil {
		_ = os.Remove(file.Name()) // a directory that takes a name also gives it up
	}
	return file, err
}

// Copy copies bytes from offset on to p, and returns their number. offset must be below Len.
func (b *Buffer) Copy(p []byte, offset int64) (int, error) {
	if offset >= b.inFile {
		return copy(p, b.memory[offset-b.inFile:]), nil
	}
	return b.file.ReadAt(p[:min(int64(len(p)), b.inFile-offset)], offset)
}

// truncate leaves only the first n bytes of the file in the buffer. It keeps its room for the next bytes.
func (b *Buffer) truncate(n int64) { b.inFile, b.memory = n, b.memory[:0] }

// Release empties the buffer, and gives its memory and its file back.
func (b *Buffer) Release() {
	b.releaseMemory()
	if b.file != nil {
		b.file.Close()
		b.store.descriptors.ReleaseDescriptor()
		b.store.releaseDisk(b.client, usage{b.fileSize, 1})
	}
	b.file, b.fileSize, b.inFile = nil, 0, 0
}
