package upgrade

import (
	"bufio"
	"encoding/gob"
	"errors"
	"fmt"
	"io"
	"math"
	"net/netip"
	"os"
	"path/filepath"
	"time"

	"github.com/edgeproxy/edgeproxy/proxy/route"
	"github.com/edgeproxy/edgeproxy/proxy/route/affinity"
)

// bound is the backend of one client, as an old process writes it for its successor.
// gob relies on the field names.
type bound struct {
	App     string
	Client  netip.Addr
	Backend string
	Last    int64 // unix ns of the client's last connection

	Lost   string // see affinity.Addresses.Lost
	LostAt time.Time
}

// createNameless creates a file beside the database that disappears when both processes have closed it.
func createNameless(db, purpose string) (*os.File, error) {
	f, err := os.CreateTemp(filepath.Dir(db), filepath.Base(db)+"."+purpose+".*")
	if err != nil {
		return nil, err
	}
	if err := os.Remove(f.Name()); err != nil {
		return nil, errors.Join(err, f.Close())
	}
	return f, nil
}

// WriteBindings writes all bindings to a nameless file.
func WriteBindings(db string, a *affinity.Addresses) (f *os.File, err error) {
	if f, err = createNameless(db, FileBindings); err != nil {
		return nil, err
	}
	buf := bufio.NewWriterSize(f, 64<<10)
	enc := gob.NewEncoder(buf)
	a.Each(func(k route.Key, backend string, last time.Time) {
		if err == nil {
			lost, lostAt := a.Lost(k, last)
			err = enc.Encode(bound{k.App, k.Client, backend, last.UnixNano(), lost, lostAt})
		}
	})
	if err == nil {
		err = buf.Flush()
	}
	if err != nil {
		f.Close()
		return nil, fmt.Errorf("cannot write the client-to-backend affinity table for the new process: %w", err)
	}
	return f, nil
}

// ReadBindings reads the bindings that the old process wrote, and closes the file.
func ReadBindings(f *os.File, a *affinity.Addresses) error {
	defer f.Close()
	// Read from the beginning: a successor that failed may have moved the offset.
	dec := gob.NewDecoder(bufio.NewReaderSize(io.NewSectionReader(f, 0, math.MaxInt64), 64<<10))
	for {
		var b bound
		switch err := dec.Decode(&b); {
		case errors.Is(err, io.EOF):
			return nil
		case err != nil:
			return fmt.Errorf("the client-to-backend affinity table is unreadable: %w", err)
		}
		k := route.Key{App: b.App, Client: b.Client}
		a.Put(k, b.Backend, time.Unix(0, b.Last))
		if b.Lost != "" {
			a.SetLost(k, b.Lost, b.LostAt)
		}
	}
}
