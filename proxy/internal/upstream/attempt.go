package upstream

import (
	"net"
	"net/http"
	"net/netip"
	"time"

	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/proxy/backlog"
)

// Attempt is one request on its way to one backend by HTTP/1.1.
type Attempt struct {
	Owner         Owner
	Watch         Watch // may be nil
	Request       *http.Request
	ShortBody     []byte // goes out in one write with the header, in place of Request.Body
	Backend       *mesh.Backend
	Key           PoolKey
	Client, Local netip.AddrPort // for the PROXY protocol

	MayReuse     bool // the connection may serve other requests before and after this one
	IsLast       bool // no attempt can follow, so it takes no pooled connection, which the backend may be closing
	MaySendEarly bool // see Early
	IsBuffered   bool // the POP has all of Request.Body, which is a BufferedBody
	KeepsSlot    bool // if the client leaves while the backend works, the error is a CancelledError
	IsJob        bool // KeepsSlot also applies if the context ends with failure.Silent

	LastConn net.Conn // SendHTTP1 sets it to the last connection that it has used, if any
}

// Owner is the caller's side of an Attempt. Only the goroutine of SendHTTP1 calls it.
type Owner interface {
	// Dial waits for the request's turn, and returns a new *Conn on which it has sent early.
	Dial(early Early) (net.Conn, error)
	// Inform gets each response that precedes the final one, such as 103 Early Hints.
	Inform(*http.Response)
	// OverloadGate returns the gate of the backend's backlog, or nil. Call it after Dial, because the gate can change while that waits.
	OverloadGate() *backlog.Gate
}

// Early is data that goes to another POP together with the request to connect, which saves a round trip.
type Early struct {
	Bytes    []byte
	Safe     bool      // they may arrive twice
	AnswerBy time.Time // unless Safe, the dial waits until then for a POP whose link lives; may be zero
}
