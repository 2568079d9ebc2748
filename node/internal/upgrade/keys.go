package upgrade

import (
	"errors"
	"fmt"
	"io"
	"math"
	"os"
	"time"

	"github.com/edgeproxy/edgeproxy/proxy/route/affinity"
)

// WriteKeys writes the bindings of affinity keys to a nameless file.
func WriteKeys(db string, table *affinity.Table) (*os.File, error) {
	f, err := createNameless(db, FileKeys)
	if err != nil {
		return nil, err
	}
	now := time.Now()
	for entries := range table.All(now) {
		if _, err := f.Write(affinity.Encode(entries, now)); err != nil {
			return nil, errors.Join(fmt.Errorf("cannot write the affinity keys for the new process: %w", err), f.Close())
		}
	}
	return f, nil
}

// ReadKeys reads the file of WriteKeys, and closes it.
func ReadKeys(f *os.File, table *affinity.Table) error {
	defer f.Close()
	body, err := io.ReadAll(io.NewSectionReader(f, 0, math.MaxInt64)) // a successor that failed may have moved the offset
	if err != nil {
		return fmt.Errorf("the affinity keys of the old process are unreadable: %w", err)
	}
	now := time.Now()
	return affinity.Decode(body, now, func(e affinity.Entry) { table.Merge(e, now) })
}
