package feed

import (
	"errors"
	"strconv"
	"strings"
	"unicode"
	"unicode/utf8"
)

// ID identifies a position in the log of a POP. Epoch differs for each process of the POP.
type ID struct {
	Node    string
	Epoch   uint64
	Arrival uint64
}

// String returns node/epoch/arrival, the syntax of ParseID.
func (i ID) String() string {
	return i.Node + "/" + strconv.FormatUint(i.Epoch, 10) + "/" + strconv.FormatUint(i.Arrival, 10)
}

// maxIDBytes is the maximum length of an ID in bytes.
const maxIDBytes = 512

var errInvalidID = errors.New(`the value is not an event id such as "sa-1f2e3d4c/17/4711"`)

// ParseID parses the result of ID.String. It returns an error for any other text, even if the
// numbers are only written differently.
func ParseID(text string) (ID, error) {
	invalid := len(text) > maxIDBytes || !utf8.ValidString(text) || strings.ContainsFunc(text, unicode.IsControl)
	rest, arrival, ok := strings.CutLast(text, "/")
	node, epoch, ok2 := strings.CutLast(rest, "/")
	if invalid || !ok || !ok2 || node == "" {
		return ID{}, errInvalidID
	}
	id := ID{Node: node}
	var err, err2 error
	id.Epoch, err = strconv.ParseUint(epoch, 10, 64)
	id.Arrival, err2 = strconv.ParseUint(arrival, 10, 64)
	if err != nil || err2 != nil || id.String() != text {
		return ID{}, errInvalidID
	}
	return id, nil
}
