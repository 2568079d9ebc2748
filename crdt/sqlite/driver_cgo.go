//go:build cgo

package sqlite

import (
	"errors"
	"fmt"

	driver "github.com/mattn/go-sqlite3"
)

// Driver is the name of the database/sql driver in this build: the C library, with cgo.
const Driver = "sqlite3"

// resultCode returns SQLite's primary result code of an error, or 0 if it has none.
func resultCode(err error) int {
	if e, ok := errors.AsType[driver.Error](err); ok {
		return int(e.Code)
	}
	return 0
}

// restrict sets limits on statements of this connection. allows is called for every action
// of a statement, and denies it by returning false.
func (c *conn) restrict(limits map[int]int, allows func(action int, first, second string) bool) error {
	return c.Raw(func(raw any) error {
		d, ok := raw.(*driver.SQLiteConn)
		if !ok {
			return fmt.Errorf("internal error: the SQLite driver %T cannot restrict what a query may do", raw)
		}
		for id, most := range limits {
			d.SetLimit(id, most)
			if d.GetLimit(id) != most {
				return fmt.Errorf("internal error: cannot set the SQLite query limit with id %d", id)
			}
		}
		d.RegisterAuthorizer(func(action int, first, second, _ string) int {
			if allows(action, first, second) {
				return driver.SQLITE_OK
			}
			return driver.SQLITE_DENY
		})
		return nil
	})
}
