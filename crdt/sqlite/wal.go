package sqlite

import (
	"bufio"
	"encoding/binary"
	"errors"
	"io"
	"io/fs"

	"github.com/edgeproxy/edgeproxy/internal/disk"
)

// The write-ahead log is a header and frames. Each frame is a page with a checksum over
// everything before it: https://www.sqlite.org/fileformat2.html, §4.
const (
	walHeader   = 32
	frameHeader = 24
	minPage     = 512
	maxPage     = 65536
	walMagic    = 0x377f0682 // plus 1 if checksums are of big-endian words
)

// lostFrames returns the number of frames of committed transactions that SQLite silently
// ignores, because they or an earlier frame are damaged. It is 0 for a log that ends within
// a transaction, and for old frames from before the last restart of the log.
func lostFrames(log string) (int, error) {
	f, err := disk.OpenLog(log)
	if errors.Is(err, fs.ErrNotExist) {
		return 0, nil
	}
	if err != nil {
		return 0, err
	}
	defer f.Close()
	in := bufio.NewReaderSize(f, 1<<16)
	var header [walHeader]byte
	if _, err := io.ReadFull(in, header[:]); err != nil {
		return 0, nil // SQLite has not written the header yet
	}
	w, sound := newWalSum(header)
	if !sound {
		fi, err := f.Stat()
		if err != nil {
			return 0, err
		}
		return int((fi.Size() - walHeader) / (frameHeader + 4096)), nil // assuming the default page size, because the header may be wrong
	}
	frame := make([]byte, frameHeader+w.page)
	lost, committed := 0, 0
	for {
		if _, err := io.ReadFull(in, frame); err != nil {
			return committed, nil
		}
		if sound = sound && w.verify(frame); sound {
			continue
		}
		lost++
		if w.sameSalts(frame) && binary.BigEndian.Uint32(frame[4:]) != 0 { // last frame of a transaction
			committed = lost
		}
	}
}

// walSum is the running checksum of a log.
type walSum struct {
	order  binary.ByteOrder
	page   int
	salts  [8]byte
	s0, s1 uint32
}

func newWalSum(header [walHeader]byte) (w *walSum, sound bool) {
	magic := binary.BigEndian.Uint32(header[:])
	w = &walSum{order: binary.LittleEndian, page: int(binary.BigEndian.Uint32(header[8:])), salts: [8]byte(header[16:])}
	if magic&1 != 0 {
		w.order = binary.BigEndian
	}
	w.add(header[:24])
	return w, magic&^1 == walMagic && w.matches(header[24:]) && w.page >= minPage && w.page <= maxPage
}

func (w *walSum) add(b []byte) {
	for ; len(b) >= 8; b = b[8:] {
		w.s0 += w.order.Uint32(b) + w.s1
		w.s1 += w.order.Uint32(b[4:]) + w.s0
	}
}

func (w *walSum) matches(sum []byte) bool {
	return binary.BigEndian.Uint32(sum) == w.s0 && binary.BigEndian.Uint32(sum[4:]) == w.s1
}

func (w *walSum) sameSalts(frame []byte) bool { return [8]byte(frame[8:]) == w.salts }

// verify reports whether the frame is the next valid one of the log.
func (w *walSum) verify(frame []byte) bool {
	if !w.sameSalts(frame) {
		return false
	}
	w.add(frame[:8])
	w.add(frame[frameHeader:])
	return w.matches(frame[16:frameHeader])
}

// syncLog syncs a write-ahead log to disk.
func syncLog(log string) error {
	f, err := disk.OpenLog(log)
	if err != nil {
		return err
	}
	return errors.Join(f.Sync(), f.Close())
}
