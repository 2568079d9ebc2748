package sqlite

import (
	"context"
	"database/sql"
	"errors"
)

// ErrScanEnded is returned by Scan.Step after the scan or the file was closed.
var ErrScanEnded = errors.New("the periodic check of the database was stopped early, or the file was closed; no action is needed")

// Scan computes the Checksum of the tables as they were when it began. It reads the file through a new
// connection, which has nothing cached, and in steps, so that the store can be used in between.
// The log of the file cannot be emptied while a scan is open.
type Scan struct {
	store *Store // its mu guards the other fields

	conn   *conn        // in a read transaction; nil once closed
	tables []imageTable // those that are not read to their end
	rows   *sql.Rows    // of tables[0], or nil
	sum    uint64
}

// BeginScan begins a scan, which the caller must close. It ends the scan before. Call Poll first,
// in case the file was replaced.
func (s *Store) BeginScan(ctx context.Context) (*Scan, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.scan.closeLocked()
	c, err := s.newReaderLocked(ctx)
	if err != nil {
		return nil, err
	}
	s.scan = &Scan{store: s, conn: c, tables: new(Image).tables()}
	if _, err = c.ExecContext(ctx, "BEGIN"); err == nil { // the first read decides which state it sees
		err = c.QueryRowContext(ctx, "SELECT count(*) FROM sqlite_schema").Scan(new(int))
	}
	if err != nil {
		s.scan.closeLocked()
		return nil, s.explain("read", err)
	}
	return s.scan, nil
}

// Step reads up to limit rows. When all are read, done is true and sum is their checksum.
func (s *Scan) Step(ctx context.Context, limit int) (sum uint64, done bool, err error) {
	s.store.mu.Lock()
	defer s.store.mu.Unlock()
	if s.conn == nil {
		return 0, false, ErrScanEnded
	}
	for len(s.tables) > 0 {
		n, err := s.readTableLocked(ctx, s.tables[0].table, limit)
		if limit -= n; err != nil || limit <= 0 {
			return 0, false, s.store.explain("read", err)
		}
		s.tables, s.rows = s.tables[1:], nil
	}
	return s.sum, true, nil
}

// readTableLocked adds the next rows of a table to the sum. It returns their number, which is below
// limit at the end of the table.
func (s *Scan) readTableLocked(ctx context.Context, t Table, limit int) (n int, err error) {
	if s.rows == nil {
		query, err := selectAll(ctx, s.conn, t, s.store.readOnly)
		if err != nil || query == "" {
			return 0, err
		}
		if s.rows, err = s.conn.QueryContext(context.WithoutCancel(ctx), query+t.part); err != nil { // it outlives this step
			return 0, err
		}
	}
	row, targets := make([]any, len(t.Columns)), make([]any, len(t.Columns))
	for i := range row {
		targets[i] = &row[i]
	}
	for ; n < limit && s.rows.Next(); n++ {
		if err := s.rows.Scan(targets...); err != nil {
			return n, err
		}
		s.sum += hashRow(t.Name, row)
	}
	return n, s.rows.Err()
}

// Close ends the scan. It is safe to call it twice.
func (s *Scan) Close() {
	s.store.mu.Lock()
	defer s.store.mu.Unlock()
	s.closeLocked()
}

// closeLocked does nothing if s is nil. It ignores errors, because a scan writes nothing.
func (s *Scan) closeLocked() {
	if s == nil || s.conn == nil {
		return
	}
	if s.rows != nil {
		_ = s.rows.Close()
	}
	_ = s.conn.Close()
	s.conn, s.rows = nil, nil
}
