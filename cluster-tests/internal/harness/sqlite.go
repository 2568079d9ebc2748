package harness

import (
	"bufio"
	"bytes"
	"context"
	"database/sql"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/edgeproxy/edgeproxy/crdt/sqlite"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

// sqliteCommand returns a command that runs sqlite3 with args. If sqlite3 is not
// installed, its stand-in runs (see sqliteCLI).
func sqliteCommand(args ...string) *exec.Cmd {
	all := append(append([]string{}, SQLite3...), args...)
	return exec.Command(all[0], all[1:]...)
}

// UseInstalledSQLite makes RunSQLite use the installed sqlite3 if all tests run. TestMain may set it.
// It is off by default, because a process for each statement takes a tenth of the tests' time.
var UseInstalledSQLite bool

// RunSQLite runs the stand-in for sqlite3 in this process, or the installed program, and returns its output.
func RunSQLite(stdin io.Reader, args ...string) ([]byte, error) {
	if len(SQLite3) == 1 && needs.All() && UseInstalledSQLite {
		cmd := sqliteCommand(args...)
		cmd.Stdin = stdin
		return cmd.CombinedOutput()
	}
	var out bytes.Buffer
	if code := sqliteCLI(args, stdin, &out, &out); code != 0 {
		return out.Bytes(), fmt.Errorf("exit status %d", code)
	}
	return out.Bytes(), nil
}

// BusyTimeout makes sqlite3 wait up to a minute for other transactions, because
// the disk may be busy.
const BusyTimeout = ".timeout 60000"

// RunSQL runs statements with sqlite3, as the documentation tells operators to,
// and returns the output.
func RunSQL(t testing.TB, db, statements string) string {
	t.Helper()
	out, err := RunSQLite(nil, "-cmd", BusyTimeout, db, statements)
	if err != nil {
		t.Fatalf("sqlite3 %s %q: %v\n%s", db, statements, err, out)
	}
	return string(out)
}

// SQL runs statements on the POP's database with sqlite3 and returns the
// output.
func (p *POP) SQL(t testing.TB, statements string) string {
	t.Helper()
	out := RunSQL(t, p.DB, statements)
	p.afterSQL(statements)
	return out
}

// RunScript feeds text to sqlite3, as in "sqlite3 routing.db < file".
func RunScript(t testing.TB, db, text string) {
	t.Helper()
	if out, err := RunSQLite(strings.NewReader(text), "-bail", "-cmd", BusyTimeout, db); err != nil {
		t.Fatalf("sqlite3 %s < script: %v\n%s", db, err, out)
	}
}

// RepoFile returns the text of a file in the repository.
func RepoFile(t testing.TB, name string) string {
	t.Helper()
	body, err := os.ReadFile(filepath.Join(RepoRoot, name))
	if err != nil {
		t.Fatal(err)
	}
	return string(body)
}

// SQLSession is an sqlite3 process that stays open between statements.
type SQLSession struct {
	cmd *exec.Cmd
	In  io.WriteCloser
	Out *bufio.Reader
}

func OpenSQL(t testing.TB, db string) *SQLSession {
	t.Helper()
	s := &SQLSession{cmd: sqliteCommand("-cmd", BusyTimeout, db)}
	s.cmd.Stderr = os.Stderr
	var err error
	if s.In, err = s.cmd.StdinPipe(); err != nil {
		t.Fatal(err)
	}
	out, err := s.cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	s.Out = bufio.NewReader(out)
	if err := s.cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		_ = s.In.Close()
		_ = s.cmd.Wait()
	})
	return s
}

// Exec runs a statement and returns when it is done.
func (s *SQLSession) Exec(t testing.TB, statement string) {
	t.Helper()
	if _, err := fmt.Fprintf(s.In, "%s;\nSELECT 'done';\n", statement); err != nil {
		t.Fatal(err)
	}
	if line, err := s.Out.ReadString('\n'); err != nil || line != "done\n" {
		t.Fatalf("sqlite3: %s: %q, %v", statement, line, err)
	}
}

// sqliteCLI is the stand-in for sqlite3 and returns its exit code. It takes
// [-bail] [-cmd '.timeout N'] file [statements]. Of several queries in one line
// it prints only the last one's rows.
func sqliteCLI(args []string, stdin io.Reader, stdout, stderr io.Writer) int {
	timeout, bail := "0", false
	for len(args) > 0 && strings.HasPrefix(args[0], "-") {
		switch {
		case args[0] == "-bail":
			bail, args = true, args[1:]
		case args[0] == "-cmd" && len(args) > 1 && strings.HasPrefix(args[1], ".timeout "):
			timeout, args = strings.TrimPrefix(args[1], ".timeout "), args[2:]
		default:
			fmt.Fprintln(stderr, "unknown option", args[0])
			return 1
		}
	}
	db, err := sql.Open(sqlite.Driver, "file:"+args[0])
	if err != nil {
		fmt.Fprintln(stderr, err)
		return 1
	}
	defer db.Close()
	db.SetMaxOpenConns(1) // so that a transaction can have several statements
	if err := printRows(db, "PRAGMA busy_timeout = "+timeout, io.Discard); err != nil {
		fmt.Fprintln(stderr, err)
		return 1
	}
	code := 0
	each := func(statement string) bool {
		if err := printRows(db, statement, stdout); err != nil {
			fmt.Fprintln(stderr, "Error:", err)
			code = 1
		}
		return code == 0
	}
	if len(args) > 1 {
		bail, stdin = true, strings.NewReader(strings.Join(args[1:], "\n"))
	}
	var statement strings.Builder
	for lines := bufio.NewScanner(stdin); lines.Scan(); {
		statement.WriteString(lines.Text() + "\n")
		if strings.HasSuffix(strings.TrimSpace(lines.Text()), ";") {
			if !each(statement.String()) && bail {
				return code
			}
			statement.Reset()
		}
	}
	if strings.TrimSpace(statement.String()) != "" {
		each(statement.String())
	}
	return code
}

// printRows runs statements and writes their rows in the format of sqlite3.
func printRows(db *sql.DB, statement string, w io.Writer) error {
	rows, err := db.QueryContext(context.Background(), statement)
	if err != nil {
		return err
	}
	defer rows.Close()
	columns, err := rows.Columns()
	if err != nil {
		return err
	}
	for rows.Next() {
		values := make([]sql.NullString, len(columns))
		to := make([]any, len(columns))
		for i := range values {
			to[i] = &values[i]
		}
		if err := rows.Scan(to...); err != nil {
			return err
		}
		texts := make([]string, len(columns))
		for i, v := range values {
			texts[i] = v.String
		}
		if _, err := fmt.Fprintln(w, strings.Join(texts, "|")); err != nil {
			return err
		}
	}
	return rows.Err()
}
