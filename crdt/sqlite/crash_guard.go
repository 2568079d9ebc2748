package sqlite

import (
	"encoding/binary"
	"errors"
	"hash/fnv"
	"io"
	"io/fs"
	"maps"
	"os"
	"runtime/debug"
	"slices"

	"github.com/edgeproxy/edgeproxy/crdt"
)

// If a record from a peer crashes the process, it would do so again at every start, and on
// every other POP that receives it. So a file beside the database lists the records that
// are being applied. If the process ends meanwhile, these records are suspects, and from
// then on applied one by one. If it ends again while applying one of them, that record is
// refused, with an error that names it, until its row is written again. The file is not
// synced, because its content only has to survive the process, not a power failure.
//
// Format of the file: the number of suspects (uint32, big-endian); for each suspect its
// hash and its weight (uint64, uint32); the number of records that are being
// applied; the hash of each of them.
//
// A process that was killed from outside counts less: that is mostly not the record's fault, and a
// POP without the record differs from the other POPs.

const (
	crashWeight = 3
	killWeight  = 1
	maxWeight   = 2 * crashWeight // of one record
	maxSuspects = 1 << 16
)

var errCrashes = errors.New("edgeproxy crashed repeatedly while applying this replicated change: the change is rejected until the row is written again; report this as a bug")

// crashGuard is the open file and its content. A nil crashGuard does nothing.
type crashGuard struct {
	file    *os.File
	crashes map[uint64]uint32 // weight by hash of the record
	buf     []byte

	// unchecked is the number of records to apply in small batches, because the previous process ended
	// in a batch that is too large to apply one by one.
	unchecked int
}

// openCrashGuard opens or creates the file beside the database, and reads what the previous process
// wrote. found is the number of records that it was applying when it ended.
func openCrashGuard(path string) (s *crashGuard, found int, err error) {
	file, err := os.OpenFile(path+".applying", os.O_RDWR|os.O_CREATE, 0o600)
	if err != nil {
		return nil, 0, err
	}
	s = &crashGuard{file: file, crashes: map[uint64]uint32{}}
	content, err := io.ReadAll(io.LimitReader(file, 32*maxSuspects))
	if err != nil {
		return nil, 0, errors.Join(err, file.Close())
	}
	applying := s.parse(content)
	weight := uint32(killWeight)
	if hasCrashed(path + ".crash") {
		weight = crashWeight
	}
	if len(applying) > maxBatchSize {
		s.unchecked = len(applying)
		return s, len(applying), s.write(nil)
	}
	for _, hash := range applying {
		s.crashes[hash] += weight
	}
	if len(s.crashes) > maxSuspects { // no batch is that large, so another program wrote this file
		clear(s.crashes)
	}
	return s, len(applying), s.write(nil)
}

// hasCrashed reports whether the previous process wrote a crash into the file, and has the Go runtime
// write one of this process there.
func hasCrashed(path string) bool {
	file, err := os.OpenFile(path, os.O_RDWR|os.O_CREATE|os.O_APPEND, 0o600)
	if err != nil {
		return true // not known
	}
	defer file.Close()
	fi, err := file.Stat()
	crashed := err != nil || fi.Size() > 0
	_ = errors.Join(file.Truncate(0), debug.SetCrashOutput(file, debug.CrashOptions{})) // without them a later kill may count as a crash, or a crash as a kill
	return crashed
}

// parse reads the suspects, and returns the hashes of the records that were being applied.
// Truncated or invalid content counts as empty.
func (s *crashGuard) parse(b []byte) (applying []uint64) {
	count := func(size int) int {
		if len(b) < 4 {
			return 0
		}
		n := int(binary.BigEndian.Uint32(b))
		if b = b[4:]; n > len(b)/size {
			b = nil
			return 0
		}
		return n
	}
	for range count(12) {
		s.crashes[binary.BigEndian.Uint64(b)] = binary.BigEndian.Uint32(b[8:])
		b = b[12:]
	}
	for range count(8) {
		applying = append(applying, binary.BigEndian.Uint64(b))
		b = b[8:]
	}
	return applying
}

// write writes the suspects and the records that are being applied.
func (s *crashGuard) write(records []crdt.Record) error {
	b := binary.BigEndian.AppendUint32(s.buf[:0], uint32(len(s.crashes)))
	for _, hash := range slices.Sorted(maps.Keys(s.crashes)) {
		b = binary.BigEndian.AppendUint32(binary.BigEndian.AppendUint64(b, hash), s.crashes[hash])
	}
	b = binary.BigEndian.AppendUint32(b, uint32(len(records)))
	for i := range records {
		b = binary.BigEndian.AppendUint64(b, recordHash(&records[i]))
	}
	s.buf = b
	_, err := s.file.WriteAt(b, 0)
	return err
}

// allowsLargeBatch reports whether a transaction may have more than maxBatchSize records.
func (s *crashGuard) allowsLargeBatch() bool { return s == nil || s.unchecked <= 0 }

// nextBatch returns how many of the records can be applied in one transaction.
func (s *crashGuard) nextBatch(records []crdt.Record) int {
	if s == nil || len(s.crashes) == 0 {
		return len(records)
	}
	for i := range records {
		if s.crashes[recordHash(&records[i])] > 0 {
			return max(i, 1)
		}
	}
	return len(records)
}

// begin is called before records are applied, and done after. If the file cannot be
// written, the records are applied anyway, because a full disk is not a crash.
func (s *crashGuard) begin(records []crdt.Record) {
	if s != nil && len(records) > 0 {
		_ = s.write(records)
	}
}

func (s *crashGuard) done(records []crdt.Record) {
	if s == nil || len(records) == 0 {
		return
	}
	s.unchecked = max(0, s.unchecked-len(records))
	if len(s.crashes) > 0 {
		for i := range records {
			delete(s.crashes, recordHash(&records[i]))
		}
	}
	_ = s.write(nil)
}

// filter removes the records that have crashed edgeproxy too often, and adds them to
// a.Refused.
func (s *crashGuard) filter(records []crdt.Record, a *crdt.Applied) []crdt.Record {
	if s == nil || len(s.crashes) == 0 {
		return records
	}
	kept := make([]crdt.Record, 0, len(records))
	for _, rec := range records {
		if s.crashes[recordHash(&rec)] >= maxWeight {
			a.Refused = append(a.Refused, crdt.Refusal{Key: rec.Key, Err: errCrashes})
		} else {
			kept = append(kept, rec)
		}
	}
	return kept
}

func (s *crashGuard) close() error {
	if s == nil {
		return nil
	}
	if err := s.file.Close(); !errors.Is(err, fs.ErrClosed) {
		return err
	}
	return nil
}

// recordHash returns a hash of the row's key and its latest write.
func recordHash(rec *crdt.Record) uint64 {
	top, _ := newestStamp(*rec)
	h := fnv.New64a()
	b := make([]byte, 0, 128)
	b = append(append(append(append(b, rec.Table...), 0), rec.PK...), 0)
	b = append(append(b, top.Origin.Node...), 0)
	b = binary.BigEndian.AppendUint32(b, top.Origin.Epoch)
	b = binary.BigEndian.AppendUint64(b, top.Seq)
	h.Write(binary.BigEndian.AppendUint64(b, uint64(top.Time)))
	return h.Sum64()
}
