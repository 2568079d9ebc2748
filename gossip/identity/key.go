package identity

import (
	"crypto/hkdf"
	"crypto/sha256"
	"encoding/base64"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"strings"
	"unique"
)

// Key is a cluster key: 32 secret bytes that all POPs of a mesh share. Keys can be compared with
// ==. All fmt verbs print the ID. The zero Key means no key.
type Key struct {
	// This is a handle, because for an unexported field of another struct fmt ignores Format and
	// prints the value. With a handle it prints an address.
	secret unique.Handle[[keyBytes]byte]
}

const keyBytes = 32

// Insecure is the key of a POP that has no cluster key configured. It is public, so it protects
// nothing. It is only for loopback or --insecure. ParseKey rejects it.
var Insecure = newKey([]byte("edgeproxy: no key, no protection"))

const keyRemedy = "create a key with: edgeproxy keygen"

// ParseKey decodes 32 bytes of base64, in the standard or the URL alphabet, with or without
// padding. It ignores surrounding white space. Errors say what is wrong and what to do, and contain
// no part of the text.
func ParseKey(text string) (Key, error) {
	text = strings.TrimSpace(text)
	digits := strings.TrimRight(text, "=")
	switch {
	case text == "":
		return Key{}, keyError("the cluster key is empty")
	case len(digits) == 2*keyBytes && isHex(digits):
		return Key{}, keyError("the cluster key is written in hex, but must be base64")
	case len(text) > 4096:
		return Key{}, keyError("the cluster key is far too long, it must be 44 characters of base64")
	}
	if len(digits) < len(text) && len(text)%4 != 0 {
		return Key{}, keyError("the cluster key is not base64 (see its end)")
	}
	// Strict, because a mistyped last character must not decode to the same key.
	raw, err := base64.RawStdEncoding.Strict().DecodeString(urlToStd.Replace(digits))
	var corrupt base64.CorruptInputError
	switch {
	case errors.As(err, &corrupt) && int(corrupt) < len(digits)-1:
		return Key{}, keyError(fmt.Sprintf("the cluster key is not base64 (see character %d)", int(corrupt)+1))
	case err != nil:
		return Key{}, keyError("the cluster key is not base64 (see its end)")
	case len(raw) != keyBytes:
		return Key{}, keyError(fmt.Sprintf("the cluster key has %d bytes, but must have %d", len(raw), keyBytes))
	}
	k := newKey(raw)
	if k == Insecure {
		return Key{}, keyError("the cluster key is the insecure built-in key, which is publicly known")
	}
	return k, nil
}

var urlToStd = strings.NewReplacer("-", "+", "_", "/", "\n", "!", "\r", "!") // "!" is invalid in base64; the decoder would ignore line breaks

func keyError(what string) error { return errors.New(what + ": " + keyRemedy) }

func isHex(s string) bool {
	_, err := hex.DecodeString(s)
	return err == nil
}

// ID returns the key's public id: 16 hex digits that reveal nothing about the key.
func (k Key) ID() string { return hex.EncodeToString(k.derive("edgeproxy/1 key id", idBytes)) }

const idBytes = 8

// Gossip returns the key for memberlist's packets. It is the cluster key itself, so that `serf
// agent -encrypt` accepts the same text as edgeproxy.
func (k Key) Gossip() []byte { return k.bytes() }

// String returns the ID.
func (k Key) String() string { return k.ID() }

// Format prints the ID for every verb, so that %x and %#v do not print the secret.
func (k Key) Format(f fmt.State, _ rune) { io.WriteString(f, k.ID()) }

func newKey(secret []byte) Key { return Key{unique.Make([keyBytes]byte(secret))} }

// bytes returns a copy of the secret, or 32 zeros for the zero Key.
func (k Key) bytes() []byte {
	if k == (Key{}) {
		return make([]byte, keyBytes)
	}
	secret := k.secret.Value()
	return secret[:]
}

// derive returns n bytes that depend on the key and on info, which names their purpose (HKDF, RFC
// 5869).
func (k Key) derive(info string, n int) []byte {
	out, err := hkdf.Key(sha256.New, k.bytes(), nil, info, n)
	if err != nil {
		panic(err) // the lengths are constants of this package that HKDF supports
	}
	return out
}
