package web

import (
	"bytes"
	"cmp"
	"context"
	"math/rand/v2"
	"net"
	"net/http"
	"time"

	"github.com/edgeproxy/edgeproxy/mesh/dispatch"
	"github.com/edgeproxy/edgeproxy/proxy/dialer"
	"github.com/edgeproxy/edgeproxy/proxy/httpmsg"
	"github.com/edgeproxy/edgeproxy/proxy/internal/overdue"
	"github.com/edgeproxy/edgeproxy/proxy/internal/search"
	"github.com/edgeproxy/edgeproxy/proxy/internal/upstream"
	"github.com/edgeproxy/edgeproxy/proxy/route"
	"github.com/edgeproxy/edgeproxy/proxy/route/silence"
)

// Home serves the guests of other POPs. They wait in the queues of this POP's own requests, and get only backends of its
// region. It is safe for concurrent use.
type Home struct {
	server *Server
	open   context.Context // ends with Close
	close  context.CancelFunc
}

func newHome(s *Server) *Home {
	open, close := context.WithCancel(context.Background())
	return &Home{s, open, close}
}

// Close sends the guests back that have no slot yet, and all later ones, because this process is about to end.
func (h *Home) Close() { h.close() }

// Serve serves one guest. client ends when its client has left. It returns an error if the response is incomplete.
func (h *Home) Serve(client context.Context, stream dialer.GuestStream) error {
	request, message, err := upstream.ReadGuest(stream)
	if err != nil || h.open.Err() != nil || !h.server.cfg.Router.TakesGuests(request.App) {
		return upstream.WriteGuestVerdict(stream, upstream.GuestVerdict{})
	}
	defer h.server.cfg.Overdue.AddListener()() // a home may have no other
	began := time.Now()
	v := &hosted{server: h.server, request: request, counters: h.server.countersOf(request.App)}
	defer v.release()
	wait, cancel := context.WithTimeout(client, request.MaxWait+request.ConnectTimeout)
	defer cancel()
	defer context.AfterFunc(h.open, cancel)()
	backend := v.connect(wait)
	verdict := upstream.GuestVerdict{Waited: time.Since(began)}
	if backend == nil {
		verdict.IsFull = v.search.Attempts() == 0 && verdict.Waited >= request.MaxWait
		return upstream.WriteGuestVerdict(stream, verdict)
	}
	verdict.Backend = v.choice.Backend.ID
	var whole bytes.Buffer
	if err = upstream.WriteProxyHeader(&whole, v.choice.Backend, request.Client, request.Local); err == nil {
		err = upstream.WriteGuestVerdict(stream, verdict)
	}
	if err != nil || client.Err() != nil {
		backend.Close()
		return cmp.Or(err, client.Err())
	}
	whole.Write(message)
	return v.relay(client, whole.Bytes(), stream, backend)
}

// hosted is a guest at its home.
type hosted struct {
	server   *Server
	request  upstream.GuestRequest
	counters *counters

	search search.Search
	reservation
}

func (v *hosted) query() route.Query {
	return route.Query{App: v.request.App, Client: v.request.Client.Addr(), IsHosted: true}
}

func (v *hosted) silence() silenceWatch { return silenceWatch{v.server, &v.reservation, v} }

// overdueClient implements watchedRequest. The guest has a further attempt at its own POP.
func (v *hosted) overdueClient() overdue.Client {
	return overdue.Client{
		Client: silence.Client{IsBound: v.request.Backend != "", HasAttempt: true},
		Query:  v.query(), Timeout: v.request.ConnectTimeout, HasOtherApp: v.request.HasOtherApp,
	}
}

// connect reserves a slot, and connects to its backend. It returns nil if there is none.
func (v *hosted) connect(ctx context.Context) net.Conn {
	defer v.search.End(v.server.cfg.Finder)
	r, now := &v.request, time.Now()
	goal := search.Goal{
		Kind: search.Request, Unbound: true, Attempts: v.server.Settings().Attempts, Since: now.Add(-r.Waited), Deadline: now.Add(r.MaxWait),
		Query: v.query(), Only: route.Only{Region: v.server.cfg.Router.Snapshot().Self.Region, Backend: r.Backend},
	}
	for v.reserve(ctx, &goal) && dispatch.TakesGuests(v.choice.Backend) {
		if conn, err := v.dialUnlessSilent(ctx); err == nil {
			return conn
		} else if ctx.Err() != nil {
			break
		}
		v.search.Failed(v.choice)
		v.release()
		goal.Deadline = time.Now() // its own POP has other regions, and can wait for a restart
	}
	v.release()
	return nil
}

// reserve reports whether it has reserved a slot, after the requests that wait for one.
func (v *hosted) reserve(ctx context.Context, goal *search.Goal) bool {
	queues, began := &v.server.queues, time.Now()
	if v.request.MayMove && goal.Only.Backend != "" {
		preferred := goal.Only
		if goal.Only.Backend = ""; !queues.IsWaiting(goal.Query.App) {
			v.choice, v.pickedAt = v.server.cfg.Router.PickUnbound(goal.Query, preferred, nil, began, rand.Uint64()), began
		}
		if v.choice.Backend != nil {
			return true
		}
	}
	step := queues.Next(&v.search, goal, began)
	if step.IsWait() && v.server.mayHold(goal.Query.App) {
		v.counters.beginWait(began)
		step = queues.Await(ctx, &v.search, goal, step)
		v.counters.endWait(time.Since(began))
	}
	if step.Action != search.Connect {
		return false
	}
	v.choice, v.pickedAt, v.waitedInTurn = step.Choice, time.Now(), step.InTurn
	return true
}

// dialUnlessSilent is dial, but holds the guest while its backend is in doubt. It can swap the backend.
func (v *hosted) dialUnlessSilent(ctx context.Context) (net.Conn, error) {
	for watch := v.silence(); ; v.moves++ {
		if watch.isInDoubt(time.Now()) {
			keepsBackend := watch.hold(ctx)
			v.pickedAt = time.Now() // the hold is not the backend's time
			if !keepsBackend || !dispatch.TakesGuests(v.choice.Backend) {
				return nil, overdue.ErrSilent
			}
		}
		if conn, err := v.dial(ctx); err != errInterrupted {
			return conn, err
		}
	}
}

func (v *hosted) dial(ctx context.Context) (_ net.Conn, err error) {
	if v.turn, err = v.server.cfg.OverloadGates.Of(v.choice.Backend).Enter(ctx, nil); err != nil {
		return nil, err
	}
	to := destination{choice: v.choice, client: v.request.Client}
	conn, err := v.silence().dial(ctx, true, func(ctx context.Context) (net.Conn, error) {
		return v.server.dial(ctx, to, dialer.HTTP1, v.request.ConnectTimeout, upstream.Early{})
	})
	v.turn.Dialed(err)
	return conn, err
}

// relay passes the request and its response on.
func (v *hosted) relay(client context.Context, message []byte, stream dialer.GuestStream, backend net.Conn) error {
	v.counters.hosted.Add(1)
	slot, app, hasResponded := v.choice.Slot, v.choice.Backend.App, false
	err := upstream.RelayGuest(client, &v.request, message, stream, backend, v.silence().watchBackend(v.request.MayRepeat), func(res *http.Response) {
		hasResponded = true
		slot.Served()
		v.turn.Responded()
		if v.request.FreesStream && res.ContentLength < 0 && httpmsg.IsStream(res.Header) {
			v.release() // its own POP counts it as a free stream
		}
	})
	if isWasted := !hasResponded && client.Err() != nil; isWasted {
		v.turn.Left()
		if v.waitedInTurn {
			v.server.queues.Wasted(app)
		}
	}
	return err
}

// release gives the reserved slot back, if there is one.
func (v *hosted) release() {
	if v.choice.Slot != nil {
		v.server.queues.Release(v.choice, time.Since(v.pickedAt))
		v.choice = route.Choice{}
	}
}
