package identity

import (
	"bytes"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"strings"
)

// document is the JSON form of a keyring, in its file and between POPs.
type document struct {
	Version int           `json:"version"`
	Primary string        `json:"primary"`
	Used    int64         `json:"used"`
	Keys    []documentKey `json:"keys"`
}

type documentKey struct {
	ID      string `json:"id"`
	Stamp   int64  `json:"stamp"`
	Removed bool   `json:"removed,omitempty"`
	Secret  string `json:"secret,omitempty"` // base64
}

const documentVersion = 1

// MaxKeyring is the size of the largest document that DecodeKeyring accepts, in bytes.
const MaxKeyring = maxFileSize

// Encode returns the keyring as JSON, including the secrets. Only write it to a private file or
// send it to an authenticated peer. Equal keyrings have equal bytes.
func (r Keyring) Encode() []byte {
	doc := document{Version: documentVersion, Primary: r.primary, Used: r.primarySince, Keys: make([]documentKey, len(r.keys))}
	for i, e := range r.keys {
		doc.Keys[i] = documentKey{ID: e.id, Stamp: e.stamp, Removed: e.removed}
		if r.isLive(e) {
			doc.Keys[i].Secret = base64.StdEncoding.EncodeToString(e.secret.bytes())
		}
	}
	body, err := json.Marshal(doc)
	if err != nil {
		panic(err) // impossible: it only has strings and numbers
	}
	return append(body, '\n')
}

// DecodeKeyring parses and validates the result of Encode. It may come from an attacker. Errors
// contain no part of it.
func DecodeKeyring(body []byte) (Keyring, error) {
	if len(body) > MaxKeyring {
		return Keyring{}, fmt.Errorf("the list of cluster keys is larger than %d bytes", MaxKeyring)
	}
	var doc document
	d := json.NewDecoder(bytes.NewReader(body))
	d.DisallowUnknownFields() // dropping a field would break merges
	if d.Decode(&doc) != nil {
		return Keyring{}, errors.New("the list of cluster keys is not JSON in the expected format")
	}
	if _, err := d.Token(); !errors.Is(err, io.EOF) {
		return Keyring{}, errors.New("the list of cluster keys has extra text after its JSON")
	}
	if doc.Version != documentVersion {
		return Keyring{}, fmt.Errorf("the list of cluster keys has version %d, but this edgeproxy reads version %d: upgrade edgeproxy", doc.Version, documentVersion)
	}
	if len(doc.Keys) > maxKeys+1 { // pruned keeps the primary in addition to maxKeys
		return Keyring{}, fmt.Errorf("the list of cluster keys has more than %d keys", maxKeys+1)
	}
	r := Keyring{primary: doc.Primary, primarySince: doc.Used}
	for i, k := range doc.Keys {
		e, err := k.entry(k.ID == doc.Primary)
		if err != nil {
			return Keyring{}, fmt.Errorf("the entry at position %d in the list of cluster keys is invalid: %w", i+1, err)
		}
		if i > 0 && r.keys[i-1].id >= e.id {
			return Keyring{}, errors.New("the list of cluster keys is invalid: its keys are not sorted")
		}
		r.keys = append(r.keys, e)
	}
	switch p, ok := r.find(doc.Primary); {
	case !ok:
		return Keyring{}, errors.New("the primary key is missing from the list of cluster keys")
	case doc.Used < firstStamp || doc.Used > r.keys[p].stamp:
		return Keyring{}, errors.New("the primary cluster key has an invalid activation timestamp")
	}
	if i, ok := r.find(Insecure.ID()); ok && (len(r.keys) > 1 || !r.Equal(NewKeyring(r.keys[i].secret))) {
		return Keyring{}, errors.New("the list of cluster keys mixes the insecure built-in key with other keys")
	}
	return r.pruneTo(maxKeys), nil
}

// entry validates a key of a document. A removed key has no secret, unless it is the primary.
func (k documentKey) entry(primary bool) (entry, error) {
	e := entry{id: k.ID, stamp: k.Stamp, removed: k.Removed}
	if k.Stamp < firstStamp || k.Stamp > maxStamp {
		return e, errors.New("the cluster key's timestamp is out of range")
	}
	if k.Removed && !primary {
		if len(k.ID) != 2*idBytes || !isHex(k.ID) || strings.ToLower(k.ID) != k.ID || k.Secret != "" {
			return e, errors.New("the entry is marked as removed, so it must contain a valid key ID and not the key itself")
		}
		return e, nil
	}
	raw, err := base64.StdEncoding.Strict().DecodeString(k.Secret)
	if err != nil || len(raw) != keyBytes {
		return e, errors.New("the cluster key's secret is not 32 bytes in base64")
	}
	e.secret = newKey(raw)
	if e.secret.ID() != k.ID {
		return e, errors.New("the cluster key's ID does not match its secret")
	}
	return e, nil
}
