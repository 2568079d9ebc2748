package sni

import (
	"bytes"
	"fmt"
	"net/netip"
)

const (
	maxNameLen  = 253 // as text; DNS allows 255 bytes in its own format (RFC 1035, 2.3.4)
	maxLabelLen = 63
)

var (
	errNameLong      = fmt.Errorf("%w: the host name is longer than %d bytes", ErrName, maxNameLen)
	errNameLabel     = fmt.Errorf("%w: a label (a part of the host name between dots) is empty or longer than %d bytes", ErrName, maxLabelLen)
	errNameCharacter = fmt.Errorf("%w: a host name may only contain letters, digits, hyphens, underscores and dots", ErrName)
)

// normalizeHostName returns the name in lower case without a dot at the end. It returns "" for an
// IP address: some clients send one, although RFC 6066, 3 forbids it, and are treated like those
// that send no name.
func normalizeHostName(b []byte) (string, error) {
	if isAddress(b) {
		return "", nil
	}
	b = bytes.TrimSuffix(b, []byte{'.'})
	if err := checkName(b); err != nil {
		return "", err
	}
	var lower [maxNameLen]byte
	for i, c := range b {
		if 'A' <= c && c <= 'Z' {
			c += 'a' - 'A'
		}
		lower[i] = c
	}
	return string(lower[:len(b)]), nil
}

// isAddress reports whether b is an IP address. It parses only what looks like one, because a
// failure allocates memory.
func isAddress(b []byte) bool {
	if len(b) > 64 {
		return false
	}
	numeric := true
	for _, c := range b {
		numeric = numeric && (c == '.' || '0' <= c && c <= '9')
	}
	if !numeric && bytes.IndexByte(b, ':') < 0 {
		return false
	}
	_, err := netip.ParseAddr(string(b))
	return err == nil
}

// checkName returns an error unless b is a host name. It also allows underscores, which DNS does
// not, because internal names and certificates may contain them.
func checkName(b []byte) error {
	if len(b) > maxNameLen {
		return errNameLong
	}
	labelLen := 0
	for _, c := range b {
		switch {
		case c == '.':
			if labelLen == 0 {
				return errNameLabel
			}
			labelLen = 0
			continue
		case 'a' <= c && c <= 'z', 'A' <= c && c <= 'Z', '0' <= c && c <= '9', c == '-', c == '_':
		default:
			return errNameCharacter
		}
		if labelLen++; labelLen > maxLabelLen {
			return errNameLabel
		}
	}
	if labelLen == 0 {
		return errNameLabel
	}
	return nil
}
