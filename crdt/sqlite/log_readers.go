package sqlite

import (
	"cmp"
	"fmt"
	"os"
	"regexp"
	"strconv"
	"strings"
	"time"
)

// A reader is named if it has kept a log of largeLogFrames from being written back for blockedLogTime.
const (
	largeLogFrames = 1000 // 4 MB with the default page size
	blockedLogTime = 10 * time.Second
)

// LogWarning returns a warning if a reader keeps the write-ahead log from being emptied, or "". It names the
// process if the system shows it. It does not block.
func (s *Store) LogWarning() string {
	text, _ := s.logWarning.Load().(string)
	return text
}

// noteCheckpointLocked updates LogWarning after a checkpoint that wrote back done of the log's frames.
func (s *Store) noteCheckpointLocked(frames, done int, now time.Time) {
	switch {
	case done >= frames || frames < largeLogFrames:
		s.logBlockedSince = time.Time{}
		s.logWarning.Store("")
	case s.logBlockedSince.IsZero():
		s.logBlockedSince = now
	case now.Sub(s.logBlockedSince) >= blockedLogTime:
		reader := cmp.Or(strings.Join(s.logReaders(), ", "), "another process")
		s.logWarning.Store(fmt.Sprintf("%s keeps a transaction open on %s, so its write-ahead log grows and can fill the disk: end the transaction or the process", reader, s.path))
	}
}

// logReaders returns the other processes that are in a read transaction, as far as Linux shows them. Each
// has a lock on one of the bytes 123 to 127 of the log's index: https://www.sqlite.org/walformat.html, §2.3.
func (s *Store) logReaders() (readers []string) {
	index, _ := identify(strings.TrimSuffix(s.logPath, "-wal") + "-shm") // without it, no lock matches
	locks, _ := os.ReadFile("/proc/locks")
	readLock := regexp.MustCompile(fmt.Sprintf(`READ +(\d+) \w+:\w+:%d 12[3-7] `, index.ino))
	for _, lock := range readLock.FindAllStringSubmatch(string(locks), 3) {
		if pid := lock[1]; pid != strconv.Itoa(os.Getpid()) {
			name, _ := os.ReadFile("/proc/" + pid + "/comm") // hidden from other users on some systems
			readers = append(readers, fmt.Sprintf("process %s %q", pid, strings.TrimSpace(string(name))))
		}
	}
	return readers
}
