package proxy

import (
	"bytes"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/proxy/internal/web"
)

// A certificate authority follows redirects when it checks a name by HTTP (RFC 8555, 8.3). Behind a CDN that
// redirects to HTTPS, its request therefore arrives at the port of a service.

// challengeWait is the time for which a service that relays bytes waits for the request of an authority. It
// delays protocols in which the server speaks first, while their name is being checked.
const challengeWait = 500 * time.Millisecond

func (s *Server) openChallenges() []mesh.Challenge {
	if s.certs == nil {
		return nil
	}
	return s.certs.HTTPChallenges()
}

// challengeProof returns the answer to the open challenge with this token, or "".
func (s *Server) challengeProof(token string) string {
	for _, c := range s.openChallenges() {
		if c.Token == token {
			return c.Proof
		}
	}
	return ""
}

// isChallenged reports whether an authority is checking a name of a service by HTTP.
func (s *Server) isChallenged(v *mesh.Service, name string) bool {
	return v.Cert == mesh.SourceACME && slices.ContainsFunc(s.openChallenges(), func(c mesh.Challenge) bool { return strings.EqualFold(c.Name, name) })
}

// answerChallenge answers the request of an authority to a service that terminates TLS and relays bytes. If
// the client is another one, it returns false and the bytes that it has read.
func (c *session) answerChallenge() (received []byte, answered bool) {
	if !c.server.isChallenged(&c.service.Service, c.hello.name) {
		return nil, false
	}
	secure := c.client.connection.(*tlsConn).Conn
	_ = secure.SetReadDeadline(time.Now().Add(challengeWait)) // if it fails, so does the read
	defer secure.SetReadDeadline(time.Time{})
	received = make([]byte, maxEarlyData)
	n, _ := secure.Read(received) // the relay gets any error but the timeout again
	rest, isChallenge := bytes.CutPrefix(received[:n], []byte("GET "+web.ACMEPath))
	token, _, _ := bytes.Cut(rest, []byte(" "))
	proof := c.server.challengeProof(string(token))
	if !isChallenge || proof == "" {
		return received[:n], false
	}
	const answer = "HTTP/1.1 200 OK\r\nContent-Type: text/plain\r\nContent-Length: %d\r\nConnection: close\r\n\r\n%s"
	_, _ = fmt.Fprintf(secure, answer, len(proof), proof) // if it fails, the client has gone
	return nil, true
}
