package sqlite

import (
	"fmt"
	"os"
	"regexp"
	"testing"
)

// SQLite counts the connections of a process, and locks the file only for the first. So a lock that is lost while a
// backup reads does not come back when the store connects again.
func TestReopenDuringABackupKeepsTheLock(t *testing.T) {
	s := openStore(t, newPath(t))
	backup, err := s.newReader(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	defer backup.Close()
	s.Reopen()
	if reopened, err := s.Poll(t.Context()); err != nil || !reopened {
		t.Fatalf("reopened: %t, error: %v", reopened, err)
	}
	file, err := identify(s.path)
	if err != nil {
		t.Fatal(err)
	}
	ownLock := regexp.MustCompile(fmt.Sprintf(`READ +%d \w+:\w+:%d `, os.Getpid(), file.ino))
	if locks := shell(t, `cat /proc/"$1"/fdinfo/* || true`, fmt.Sprint(os.Getpid())); !ownLock.Match(locks) {
		t.Error("the store has no lock on its file")
	}
}
