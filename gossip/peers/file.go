package peers

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"reflect"

	"github.com/edgeproxy/edgeproxy/internal/disk"
)

// file stores POPs by name.
type file struct {
	path  string
	write WriteFunc
	saved map[string]peer // its content
}

// load returns a map that is not nil, also with an error.
func (f *file) load() (map[string]peer, error) {
	peers := map[string]peer{}
	body, err := disk.ReadFile(f.path)
	if err == nil {
		err = json.Unmarshal(body, &f.saved)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return peers, fmt.Errorf("cannot read the list of known POPs: %w", err)
	}
	maps.Copy(peers, f.saved)
	return peers, nil
}

// save writes the file if its content has changed.
func (f *file) save(peers map[string]peer) error {
	if len(f.saved)+len(peers) == 0 || reflect.DeepEqual(f.saved, peers) {
		return nil
	}
	err := f.write(f.path, peers)
	if err == nil {
		f.saved = maps.Clone(peers)
	}
	return err
}
