package upstream

import (
	"encoding/binary"
	"encoding/json"
	"fmt"
	"io"
	"net/netip"
	"time"
)

// This file has what two POPs say to each other about a request that takes its slot at the second one, its home.
//
//	the guest's POP                    the home
//	EncodeGuest(request, message)  →   ReadGuest, and then wait for a slot and connect
//	ReadGuestVerdict               ←   WriteGuestVerdict
//	reads the backend's response   ←   RelayGuest, and then release the slot
//
// The message is the HTTP request as the backend gets it. The home does not read it: the guest's POP has applied all
// routes and guards. The home sends it to a backend only after a verdict that names one. So after any other
// verdict, even a write may go elsewhere. Without a verdict, it may have run.
//
// Package regional decides which requests become guests.

// Limits of what the other POP sends.
const (
	maxRecord  = 16 << 10  // bytes of a GuestRequest or a GuestVerdict
	maxMessage = 512 << 10 // far more than the largest header and a body that is held in memory
)

// GuestRequest is what the home needs to know of a guest.
type GuestRequest struct {
	App     string `json:"app"`
	Backend string `json:"backend,omitempty"`  // "": the home chooses
	MayMove bool   `json:"may_move,omitempty"` // it also chooses if Backend is full
	Method  string `json:"method"`

	Client netip.AddrPort `json:"client"`
	Local  netip.AddrPort `json:"local"` // that the client has connected to

	Waited         time.Duration `json:"waited"` // at its own POP, which gives it its place in the queue
	MaxWait        time.Duration `json:"max_wait"`
	ConnectTimeout time.Duration `json:"connect_timeout"`
	JobTime        time.Duration `json:"job_time,omitempty"` // for which it keeps its slot if its client leaves
	FreesStream    bool          `json:"frees_stream,omitempty"`

	// These two apply if the backend's machine falls silent.
	MayRepeat   bool `json:"may_repeat,omitempty"`    // the home may give the request up, see IsGuestSilence
	HasOtherApp bool `json:"has_other_app,omitempty"` // its own POP has a canary or a fallback for it

	Size int `json:"size"` // of the message
}

// GuestVerdict is the home's answer to a GuestRequest.
type GuestVerdict struct {
	Backend string        `json:"backend,omitempty"` // that gets the message; "": none does
	Waited  time.Duration `json:"waited"`
	IsFull  bool          `json:"full,omitempty"` // there was no slot within MaxWait; otherwise the home cannot serve it
}

// EncodeGuest returns all that a guest's POP sends.
func EncodeGuest(r GuestRequest, message []byte) []byte {
	r.Size = len(message)
	return append(encodeRecord(r), message...)
}

// ReadGuest is the reverse of EncodeGuest.
func ReadGuest(from io.Reader) (r GuestRequest, message []byte, err error) {
	if err := readRecord(from, &r); err != nil {
		return r, nil, err
	}
	if r.Size < 0 || r.Size > maxMessage {
		return r, nil, fmt.Errorf("the other POP sent a request of %d bytes, the limit is %d", r.Size, maxMessage)
	}
	message = make([]byte, r.Size)
	_, err = io.ReadFull(from, message)
	return r, message, err
}

// WriteGuestVerdict sends a verdict.
func WriteGuestVerdict(to io.Writer, v GuestVerdict) error {
	_, err := to.Write(encodeRecord(v))
	return err
}

// ReadGuestVerdict reads a verdict, and nothing beyond it.
func ReadGuestVerdict(from io.Reader) (v GuestVerdict, err error) {
	err = readRecord(from, &v)
	return v, err
}

// encodeRecord returns a value as JSON, after its length in 4 bytes.
func encodeRecord(v any) []byte {
	text, _ := json.Marshal(v) // cannot fail for these types
	return append(binary.BigEndian.AppendUint32(nil, uint32(len(text))), text...)
}

func readRecord(from io.Reader, into any) error {
	var length [4]byte
	if _, err := io.ReadFull(from, length[:]); err != nil {
		return err
	}
	size := binary.BigEndian.Uint32(length[:])
	if size > maxRecord {
		return fmt.Errorf("the other POP sent a record of %d bytes, the limit is %d", size, maxRecord)
	}
	text := make([]byte, size)
	if _, err := io.ReadFull(from, text); err != nil {
		return err
	}
	return json.Unmarshal(text, into)
}
