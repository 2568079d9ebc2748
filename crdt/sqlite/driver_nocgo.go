//go:build !cgo

package sqlite

import (
	"errors"
	"fmt"

	driver "modernc.org/sqlite"
)

// Driver is the name of the database/sql driver in this build: SQLite translated to Go,
// without cgo. The C driver would also build without cgo, but fail at run time.
const Driver = "sqlite"

// resultCode returns SQLite's primary result code of an error, or 0 if it has none.
func resultCode(err error) int {
	if e, ok := errors.AsType[*driver.Error](err); ok {
		return e.Code() & 0xff
	}
	return 0
}

// restrict sets limits on statements of this connection. allows is called for every action
// of a statement, and denies it by returning false.
func (c *conn) restrict(limits map[int]int, allows func(action int, first, second string) bool) error {
	for id, most := range limits {
		if _, err := driver.Limit(c.Conn, id, most); err != nil {
			return err
		}
		if now, err := driver.Limit(c.Conn, id, -1); err != nil || now != most {
			return fmt.Errorf("internal error: cannot set the SQLite query limit with id %d (%w)", id, err)
		}
	}
	return c.Raw(func(raw any) error {
		d, ok := raw.(driver.AuthorizerRegisterer)
		if !ok {
			return fmt.Errorf("internal error: the SQLite driver %T cannot restrict what a query may do", raw)
		}
		return d.RegisterAuthorizer(func(action driver.AuthorizerActionCode, first, second, _, _ string) driver.AuthorizerReturnCode {
			if allows(int(action), first, second) {
				return driver.AuthorizerOK
			}
			return driver.AuthorizerDeny
		})
	})
}
