package sqlite

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"time"
	"unicode/utf8"
)

// Limits of a query. Query limits what SQLite can limit: the time between two steps, the
// size of a value, the size of the answer. SQLite cannot interrupt a single function call,
// a sort or the planning of a statement, and does not limit their memory. So run untrusted
// statements in a separate process that can be killed.
const (
	QueryTime        = 5 * time.Second
	queryRows        = 10_000
	queryBytes       = 4 << 20   // size of an answer as JSON
	maxQuery         = 64 << 10  // length of a statement
	queryValue       = 256 << 10 // size of a value or row; some functions need the square of it
	queryCache       = 8 << 10   // page cache in KiB
	queryBusyTimeout = 500 * time.Millisecond
	maxErrorText     = 300 // length of quoted SQLite messages
)

// Answer is the result of a query. Values are nil, int64, float64, string or []byte.
type Answer struct {
	Columns   []string
	Rows      [][]any
	Truncated bool // there were more rows
}

// Reasons why a query did not run or did not finish. Each is wrapped in a message.
var (
	ErrRefused   = errors.New("refused")
	ErrStatement = errors.New("SQL")
	ErrTooSlow   = errors.New("the query took too long")
	ErrTooMuch   = errors.New("the query exceeded its memory limit")
)

// Query runs one read-only statement on a connection of its own. The file is opened
// read-only, and an authorizer denies everything that it does not know, including access to
// other files. If no other process has the file open, SQLite leaves an empty log beside it.
func Query(ctx context.Context, path, statement string) (*Answer, error) {
	statement, err := parseQuery(statement)
	if err != nil {
		return nil, err
	}
	s := &Store{path: path}
	if err := checkPath(path); err != nil {
		return nil, err
	}
	if _, err := os.Stat(path); err != nil {
		return nil, fmt.Errorf("cannot open %s: %w", path, ErrVanished)
	}
	ctx, cancel := context.WithTimeout(ctx, QueryTime)
	defer cancel()
	c, err := connectToRead(ctx, path, "ro", queryBusyTimeout)
	if err != nil {
		return nil, s.explain("open", err)
	}
	defer c.Close()
	g := authorizer{}
	if err := g.install(ctx, c); err != nil {
		return nil, s.explain("open", err)
	}
	a, err := runQuery(ctx, c, statement)
	switch {
	case err == nil:
		return a, nil
	case g.refusal != "":
		return nil, fmt.Errorf("%w: %s", ErrRefused, g.refusal)
	case errors.Is(err, ErrTooMuch):
		return nil, err
	case errors.Is(ctx.Err(), context.DeadlineExceeded):
		return nil, fmt.Errorf("%w: the limit is %s for one query; select less data, or use sqlite3 on a backup of the database", ErrTooSlow, QueryTime)
	case ctx.Err() != nil:
		return nil, ctx.Err()
	}
	switch resultCode(err) {
	case codeBusy, codeLocked, codeCorrupt, codeFull, codeCantOpen, codeNotADB, codeIO:
		return nil, s.explain("read", err)
	case codeNoMem:
		return nil, fmt.Errorf("%w: select less data, or use sqlite3 on a backup of the database", ErrTooMuch)
	case codeReadOnly:
		return nil, fmt.Errorf("%w: the statement would write, but queries are read-only (%w)", ErrRefused, err)
	}
	return nil, fmt.Errorf("%w: %s%s", ErrStatement, clip(err.Error()), errorPosition(ctx, c, statement, err))
}

// install restricts the connection to what a query may do.
func (g *authorizer) install(ctx context.Context, c *conn) error {
	for _, pragma := range []string{
		"query_only = ON", "trusted_schema = OFF", "mmap_size = 0", "cell_size_check = ON",
		"temp_store = MEMORY", // the memory of the process is limited; the disk is shared
		fmt.Sprintf("cache_size = -%d", queryCache),
	} {
		if _, err := c.ExecContext(ctx, "PRAGMA "+pragma); err != nil {
			return err
		}
	}
	if err := c.eachRow(ctx, func(rows *sql.Rows) error {
		var name string
		err := rows.Scan(&name)
		g.modules = append(g.modules, strings.ToLower(name))
		return err
	}, "PRAGMA module_list"); err != nil {
		return err
	}
	return c.restrict(queryLimits, g.allow)
}

// queryLimits are the limits of https://www.sqlite.org/c3ref/c_limit_attached.html.
var queryLimits = map[int]int{
	0:  queryValue,
	1:  maxQuery,
	2:  200,     // columns
	3:  200,     // expression depth
	4:  50,      // SELECTs in a compound SELECT
	5:  100_000, // VM instructions
	6:  100,     // function arguments
	7:  0,       // attached databases
	8:  500,     // length of a LIKE pattern
	9:  1,       // variables
	10: 1,       // trigger depth
	11: 0,       // worker threads
}

func runQuery(ctx context.Context, c *conn, statement string) (*Answer, error) {
	rows, err := c.QueryContext(ctx, statement)
	if err != nil {
		return nil, err
	}
	defer rows.Close()
	var a Answer
	if a.Columns, err = rows.Columns(); err != nil {
		return nil, err
	}
	size := 0
	for _, name := range a.Columns { // the same long name can occur 200 times
		size += jsonSize(name)
	}
	if size > queryBytes {
		return nil, fmt.Errorf("%w: the query's column names are longer than the size limit for a result", ErrTooMuch)
	}
	for rows.Next() {
		row, err := scanRow(rows, make([]any, len(a.Columns)))
		if err != nil {
			return nil, err
		}
		size += len("[],")
		for i := range row {
			row[i] = plainValue(row[i])
			size += jsonSize(row[i])
		}
		if len(a.Rows) == queryRows || size > queryBytes {
			a.Truncated = true
			return &a, nil
		}
		a.Rows = append(a.Rows, row)
	}
	return &a, rows.Err()
}

// plainValue reverses the conversion that the drivers apply to columns declared BOOLEAN or
// DATE.
func plainValue(v any) any {
	switch v := v.(type) {
	case bool:
		if v {
			return int64(1)
		}
		return int64(0)
	case time.Time:
		return v.UTC().Format(time.RFC3339Nano)
	case []byte:
		return slices.Clone(v)
	}
	return v
}

// jsonSize returns the maximum size of the value in JSON, with its comma. A text can become
// six times as long.
func jsonSize(v any) int {
	switch v := v.(type) {
	case string:
		size := len(v) + len(`"",`)
		for i, r := range v {
			switch {
			case r == utf8.RuneError:
				_, n := utf8.DecodeRuneInString(v[i:])
				size += len(`\ufffd`) - n
			case r < ' ', r == '\u2028', r == '\u2029':
				size += len(`\u2028`) - utf8.RuneLen(r)
			case r == '"', r == '\\':
				size++
			}
		}
		return size
	case []byte:
		return 4*len(v)/3 + len(`{"blob":"=="},`) + 2
	}
	return len("-2.2250738585072014e-308,")
}

func clip(s string) string {
	if len(s) > maxErrorText {
		s = strings.ToValidUTF8(s[:maxErrorText], "") + "…"
	}
	return s
}
