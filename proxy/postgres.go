package proxy

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"strings"
	"time"
)

// A PostgreSQL client asks whether the server speaks TLS, and sends its ClientHello only after the
// answer. At a port with TLS services the proxy gives that answer, so that it can read the name.
// A client with Kerberos credentials asks for GSSAPI encryption before that.
const (
	postgresSSLRequest = "\x00\x00\x00\x08\x04\xd2\x16\x2f"
	postgresGSSRequest = "\x00\x00\x00\x08\x04\xd2\x16\x30"
	postgresYes        = "S"
	postgresNo         = "N"
)

// postgresStage is the last request of a PostgreSQL client that was answered.
type postgresStage uint8

const (
	noPostgresRequest postgresStage = iota
	postgresAskedGSS
	postgresAskedSSL
)

var errPostgresPlain = errors.New("PostgreSQL clients must use TLS at this address: connect with sslmode=require, and by host name instead of IP address")

// answerPostgres removes a request of a PostgreSQL client from the payload and sets p.reply. wait is
// true if the client has to send more before the payload is parsed.
func (p *preread) answerPostgres() (wait bool, err error) {
	for p.postgres != postgresAskedSSL && len(p.payload()) > 0 && p.payload()[0] == 0 { // TLS begins with 22
		request := string(p.payload()[:min(len(p.payload()), len(postgresSSLRequest))])
		switch {
		case request == postgresSSLRequest:
			p.postgres, p.reply = postgresAskedSSL, p.reply+postgresYes
		case request == postgresGSSRequest && p.postgres == noPostgresRequest:
			p.postgres, p.reply = postgresAskedGSS, postgresNo
		case len(request) < len(postgresSSLRequest):
			return strings.HasPrefix(postgresSSLRequest, request), nil
		case request[4:7] == "\x00\x03\x00": // a StartupMessage of protocol 3
			p.reply += postgresError(errPostgresPlain)
			return false, errPostgresPlain
		default:
			return false, nil
		}
		p.payloadStart += len(request)
	}
	return len(p.payload()) == 0, nil
}

// takeReply returns what the client must be sent now, if anything. It fits into the socket's buffer.
func (p *preread) takeReply() (reply string) {
	reply, p.reply = p.reply, ""
	return reply
}

// postgresError returns an ErrorResponse with the code invalid_authorization_specification, which
// PostgreSQL also sends if it requires TLS.
func postgresError(err error) string {
	fields := "SFATAL\x00C28000\x00Medgeproxy: " + err.Error() + "\x00\x00"
	return string(binary.BigEndian.AppendUint32([]byte{'E'}, uint32(4+len(fields)))) + fields
}

// passesPostgres reports whether the backend expects the client's request for TLS.
func (c *connInfo) passesPostgres() bool {
	return c.hello != nil && c.hello.postgres && c.service.tls == nil
}

// startPostgresTLS repeats the client's request for TLS to the backend, and waits for its consent:
// PostgreSQL rejects a ClientHello that arrives earlier. A refusal is not the backend's failure,
// because any client can send this request with the name of a website.
func (c *session) startPostgresTLS(first *firstBytes, timeout time.Duration) end {
	backend := c.backend.connection
	_ = backend.SetDeadline(time.Now().Add(timeout)) // if it fails, so does the write
	defer context.AfterFunc(c.listener.cutoff, func() { _ = backend.SetDeadline(pastDeadline) })()
	if err := askPostgresTLS(backend, c.withHeader(c.backendProxy, []byte(postgresSSLRequest))); err != nil {
		c.server.sampledLog.Warn().Err(err).Stringer("client", c.peer).Str("name", c.hello.name).Str("backend", c.slot.ID).Msg("PostgreSQL client refused by this POP: cannot start TLS with the backend")
		backend.Close()
		return endHandshake
	}
	_ = backend.SetDeadline(time.Time{})
	first.headerSent = true
	return endOpen
}

func askPostgresTLS(backend io.ReadWriter, request []byte) error {
	var answer [1]byte
	_, err := backend.Write(request)
	if err == nil {
		_, err = io.ReadFull(backend, answer[:])
	}
	if err == nil && string(answer[:]) != postgresYes {
		return fmt.Errorf("the backend answers %q to the request for TLS: set ssl = on in PostgreSQL, or use --mode tls-terminate", answer[:])
	}
	return err
}
