package requestlog

import (
	"bufio"
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"github.com/edgeproxy/edgeproxy/internal/disk"
)

const (
	maxFile     = 3 << 20 // bytes
	thinnedFile = 2 << 20 // what stays of a full file
)

// file is the path of the file with the records of failed and slow requests. During an upgrade several processes
// use it. A writer locks it, and appends to it or replaces it. A reader needs no lock.
type file string

// lock opens and locks the file. Closing it releases the lock.
func (path file) lock() (*os.File, int64, error) {
	for {
		f, err := os.OpenFile(string(path), os.O_RDWR|os.O_APPEND|os.O_CREATE|syscall.O_NOFOLLOW, 0o600)
		if err != nil {
			return nil, 0, err
		}
		lockErr := syscall.Flock(int(f.Fd()), syscall.LOCK_EX)
		opened, err := f.Stat()
		if err = errors.Join(lockErr, err); err != nil {
			f.Close()
			return nil, 0, err
		}
		if current, err := os.Stat(string(path)); err == nil && os.SameFile(opened, current) {
			return f, opened.Size(), nil
		}
		f.Close() // another process has replaced it meanwhile
	}
}

// add appends records. If they do not fit, it thins the file.
func (path file) add(records []byte) error {
	f, size, err := path.lock()
	if err != nil {
		return err
	}
	defer f.Close()
	if int(size)+len(records) > maxFile {
		return path.rewrite(f, size, records, func(all []byte) []byte { return thin(all, thinnedFile) })
	}
	if _, err = f.Write(records); err != nil {
		_ = f.Truncate(size) // if it fails, readers skip the rest
	}
	return err
}

// expire removes the records of requests that have ended before cutoff, and the file if no other stays.
func (path file) expire(cutoff time.Time) error {
	expired := false
	if err := path.scan(func(_ record, r *Request) { expired = expired || !r.end().After(cutoff) }); err != nil || !expired {
		return err
	}
	f, size, err := path.lock()
	if err != nil {
		return err
	}
	defer f.Close()
	return path.rewrite(f, size, nil, func(all []byte) []byte { return appendUnexpired(all[:0], all, cutoff) })
}

// rewrite replaces the locked file by what choose returns of its records and the added ones.
func (path file) rewrite(f *os.File, size int64, added []byte, choose func([]byte) []byte) error {
	size = min(size, maxFile)
	all := make([]byte, size, int(size)+len(added))
	if _, err := io.ReadFull(f, all); err != nil {
		return err
	}
	path.removeLeftovers()
	if chosen := choose(append(all, added...)); len(chosen) > 0 {
		return disk.WriteFile(string(path), chosen, 0o600)
	}
	return os.Remove(string(path))
}

// remove removes the file, if there is one.
func (path file) remove() error {
	if _, err := os.Lstat(string(path)); err != nil { // a read-only disk would refuse even then
		return nil
	}
	path.removeLeftovers()
	return os.Remove(string(path))
}

// removeLeftovers removes the temporary files of a rewrite that a crash has interrupted. They would never expire.
func (path file) removeLeftovers() {
	dir := filepath.Dir(string(path))
	entries, _ := os.ReadDir(dir) // the next rewrite tries again
	for _, e := range entries {
		if strings.HasPrefix(e.Name(), "."+filepath.Base(string(path))+".") {
			_ = os.Remove(filepath.Join(dir, e.Name()))
		}
	}
}

// scan calls visit for each record. Its arguments are valid until it returns.
func (path file) scan(visit func(record, *Request)) error {
	var r Request
	_, err := path.scanRecords(maxFile, func(rec record) {
		rec.decode(&r)
		visit(rec, &r)
	})
	return err
}

// scanRecords calls visit for each record in the first bytes of the file, if there is a file.
func (path file) scanRecords(bytes int64, visit func(record)) (hasSkipped bool, _ error) {
	f, err := disk.Open(string(path))
	if errors.Is(err, fs.ErrNotExist) {
		return false, nil
	} else if err != nil {
		return false, err
	}
	defer f.Close()
	in := bufio.NewScanner(io.LimitReader(f, bytes))
	in.Buffer(make([]byte, blockSize), blockSize)
	in.Split(func(data []byte, atEOF bool) (int, []byte, error) {
		advance, rec, err := splitRecords(data, atEOF)
		hasSkipped = hasSkipped || advance > len(rec)
		return advance, rec, err
	})
	for in.Scan() {
		visit(in.Bytes())
	}
	return hasSkipped, in.Err()
}
