package upgrade

import (
	"encoding/json"
	"errors"
	"io"
	"math"
	"os"

	"github.com/edgeproxy/edgeproxy/proxy/ratelimit"
)

// AddBans passes the bans and lifts of rate limits to the new process, if there are any.
func (h *Handover) AddBans(db string, reports []ratelimit.Report) error {
	if len(reports) == 0 {
		return nil
	}
	f, err := createNameless(db, FileBans)
	if err != nil {
		return err
	}
	if err := json.NewEncoder(f).Encode(reports); err != nil {
		return errors.Join(err, f.Close())
	}
	h.Add(FileBans, f)
	return nil
}

// ReadBans reads the file of AddBans into s.Bans, and closes it.
func (s *State) ReadBans(f *os.File) error {
	defer f.Close()
	return json.NewDecoder(io.NewSectionReader(f, 0, math.MaxInt64)).Decode(&s.Bans)
}
