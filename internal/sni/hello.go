// Package sni reads which server name a TLS client requests and finds the service with that name,
// so that many services can share a port. It does not answer the client: the client and its
// backend do the handshake.
//
//	var p sni.Parser
//	for have := 0; ; {
//		n, err := conn.Read(buf[have:sni.MaxHello])
//		have += n
//		hello, need, perr := p.Parse(buf[:have], scratch)
//		if perr == nil && need == 0 {
//			service, ok := names.Lookup(hello.Name) // then relay buf[:have], and what follows
//		}
//		…
//	}
//
// Parser accepts the stream as it arrives, in any pieces, and a ClientHello in records of any
// size. It reads each byte about once, and no more than MaxHello bytes. It checks only what
// routing by name depends on and leaves the rest to the backend. It decrypts nothing: if a client
// encrypts its ClientHello (ECH), the outer name counts.
package sni

import (
	"errors"
	"fmt"
)

// MaxHello is the maximum number of bytes of a ClientHello, including the headers of its records.
// Browsers send up to 2 KiB, mostly post-quantum keys. Session tickets may add a few more.
const MaxHello = 16 << 10

// Each error that Parse returns wraps one of these.
var (
	ErrNotTLS    = errors.New("not TLS")
	ErrMalformed = errors.New("malformed ClientHello")
	ErrTooLong   = fmt.Errorf("ClientHello longer than %d bytes", MaxHello)
	ErrName      = errors.New("the client sent an invalid server name (SNI)")
)

// Alerts that end a handshake (RFC 8446, 6). They are complete records, ready to send.
const (
	AlertDecodeError      = "\x15\x03\x03\x00\x02\x02\x32" // the client's message is malformed
	AlertUnrecognizedName = "\x15\x03\x03\x00\x02\x02\x70" // no service has the requested name
)

// These errors are allocated once, so that malformed streams use no memory.
var (
	errNotHandshake = fmt.Errorf("%w: the client's data does not begin with a TLS handshake record", ErrNotTLS)
	errSSL2         = fmt.Errorf("%w: the client sent an SSL 2 hello, which is not supported", ErrNotTLS)
	errVersion      = fmt.Errorf("%w: a TLS record has an invalid version", ErrNotTLS)
	errNotHello     = fmt.Errorf("%w: the handshake does not begin with a ClientHello", ErrNotTLS)
	errInterleaved  = fmt.Errorf("%w: the TLS handshake message is interrupted by a record of another type", ErrMalformed)
	errRecordSize   = fmt.Errorf("%w: a TLS record is empty or longer than 16384 bytes", ErrMalformed)
	errLengths      = fmt.Errorf("%w: the length fields of the TLS handshake message are inconsistent", ErrMalformed)
	errDuplicate    = fmt.Errorf("%w: the client sent the same TLS extension twice", ErrMalformed)
	errServerNames  = fmt.Errorf("%w: the list of TLS server names (SNI) is empty or has two host names", ErrMalformed)
	errProtocols    = fmt.Errorf("%w: the list of TLS application protocols (ALPN) is empty or has an empty entry", ErrMalformed)
)

const (
	recordHeader    = 5
	handshakeHeader = 4
	maxRecord       = 1 << 14 // RFC 8446, 5.1

	typeHandshake   = 22
	typeClientHello = 1
)

// Hello contains the fields of a ClientHello that are needed for routing.
type Hello struct {
	Name string // lower case, without a dot at the end; "" if the client sends no name or an IP address
	ALPN []byte // the protocols as sent, each after a length byte; refers to the buffers passed to Parse
}

// Parser parses the ClientHello at the beginning of one stream. The zero value is ready to use.
type Parser struct {
	recordStart  int // of the first record that was not complete yet
	earlierBytes int // of the handshake, in the records before that
	header       [handshakeHeader]byte
}

// Parse parses b, which must contain all bytes received so far. It returns an error if they are
// not a valid ClientHello. If need is above 0, the ClientHello is not complete: call Parse again
// with at least need more bytes. Calling it with fewer is cheap and finds streams that are not TLS
// earlier. len(b)+need never exceeds MaxHello.
//
// If the ClientHello is in several records, Parse joins them in scratch. It allocates memory if the
// capacity of scratch is too small.
func (p *Parser) Parse(b, scratch []byte) (hello Hello, need int, err error) {
	b = b[:min(len(b), MaxHello)]
	for {
		rest := b[p.recordStart:]
		size, err := recordSize(rest, p.recordStart == 0)
		if err != nil {
			return hello, 0, err
		}
		if len(rest) < recordHeader {
			return p.needUntil(len(b), p.recordStart+recordHeader+max(1, p.minMissing()))
		}
		body := rest[recordHeader:min(len(rest), recordHeader+size)]
		if p.earlierBytes < handshakeHeader {
			copy(p.header[p.earlierBytes:], body)
		}
		handshakeBytes := p.earlierBytes + len(body)
		if handshakeBytes > 0 && p.header[0] != typeClientHello {
			return hello, 0, errNotHello
		}
		total := handshakeHeader // the minimum
		if handshakeBytes >= handshakeHeader {
			total += p.messageLength()
		}
		switch {
		case handshakeBytes >= handshakeHeader && handshakeBytes >= total:
			hello, err = parseMessage(p.joinRecords(b, body, scratch)[handshakeHeader:total])
			return hello, 0, err
		case len(body) < size:
			end := p.recordStart + recordHeader + min(size, total-p.earlierBytes)
			if remaining := total - p.earlierBytes - size; remaining > 0 {
				end += recordHeader + remaining // in at least one more record
			}
			return p.needUntil(len(b), end)
		}
		p.earlierBytes, p.recordStart = handshakeBytes, p.recordStart+recordHeader+size
	}
}

// messageLength returns the length from the handshake's header, which must be complete.
func (p *Parser) messageLength() int {
	return int(p.header[1])<<16 | int(p.header[2])<<8 | int(p.header[3])
}

// minMissing returns how many bytes of the handshake are still missing at least.
func (p *Parser) minMissing() int {
	if p.earlierBytes < handshakeHeader {
		return handshakeHeader - p.earlierBytes
	}
	return handshakeHeader + p.messageLength() - p.earlierBytes
}

// needUntil returns how many bytes are missing until end, or ErrTooLong if end exceeds MaxHello.
func (p *Parser) needUntil(received, end int) (Hello, int, error) {
	if end > MaxHello {
		return Hello{}, 0, ErrTooLong
	}
	return Hello{}, end - received, nil
}

// joinRecords returns the handshake: the body of the only record, or the bodies of all, joined in
// scratch.
func (p *Parser) joinRecords(b, body, scratch []byte) []byte {
	if p.recordStart == 0 {
		return body
	}
	m := scratch[:0]
	for at := 0; at < p.recordStart; {
		end := at + recordHeader + int(b[at+3])<<8 + int(b[at+4])
		m = append(m, b[at+recordHeader:end]...)
		at = end
	}
	return append(m, body...)
}

// recordSize returns the size of a record's body, or 0 if the header is not complete yet. It
// returns an error if the part that has arrived is invalid.
func recordSize(b []byte, first bool) (int, error) {
	if len(b) > 0 && b[0] != typeHandshake {
		switch {
		case !first:
			return 0, errInterleaved
		case len(b) > 2 && b[0]&0x80 != 0 && b[2] == typeClientHello: // length, then the type
			return 0, errSSL2
		}
		return 0, errNotHandshake
	}
	if len(b) > 1 && b[1] != 3 {
		return 0, errVersion
	}
	if len(b) < recordHeader {
		return 0, nil
	}
	size := int(b[3])<<8 | int(b[4])
	if size == 0 || size > maxRecord {
		return 0, errRecordSize
	}
	return size, nil
}
