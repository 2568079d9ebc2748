package sqlite

import (
	"bufio"
	"fmt"
	"io"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"
)

// TestLogReaderIsNamed: a process whose open transaction lets the log grow is named after a while, and no longer
// when it has ended.
func TestLogReaderIsNamed(t *testing.T) {
	const variable = "TEST_READ_DATABASE"
	if path := os.Getenv(variable); path != "" {
		must(must(openOther(path).Begin()).Exec("SELECT count(*) FROM backends"))
		fmt.Println("reading")
		must(io.ReadAll(os.Stdin))
		os.Exit(0)
	}
	s := openStore(t, newPath(t))
	reader := exec.CommandContext(t.Context(), os.Args[0], "-test.run=^TestLogReaderIsNamed$")
	reader.Env = append(os.Environ(), variable+"="+s.path)
	in, out := must(reader.StdinPipe()), must(reader.StdoutPipe())
	if err := reader.Start(); err != nil {
		t.Fatal(err)
	}
	must(bufio.NewReader(out).ReadString('\n'))
	raw(t, s.path, "PRAGMA wal_autocheckpoint = 0", "CREATE TABLE large AS SELECT zeroblob(5000000)")

	now := time.Unix(1_000_000, 0)
	warningAfter := func(seconds int) string {
		for range seconds {
			now = now.Add(time.Second)
			if err := s.Settle(t.Context(), must(s.Poll(t.Context())), now); err != nil {
				t.Fatal(err)
			}
		}
		return s.LogWarning()
	}
	if text := warningAfter(5); text != "" {
		t.Errorf("after 5 s: %s", text)
	}
	if text := warningAfter(10); !strings.HasPrefix(text, fmt.Sprintf(`process %d "`, reader.Process.Pid)) {
		t.Errorf("after 15 s: %q, want process %d", text, reader.Process.Pid)
	}
	in.Close()
	if err := reader.Wait(); err != nil {
		t.Fatal(err)
	}
	if text := warningAfter(2); text != "" || logSize(s.path) != 0 {
		t.Errorf("after its end: %q, and a log of %d bytes", text, logSize(s.path))
	}
}
