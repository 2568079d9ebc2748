//go:build slow

package soak

import (
	"context"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"slices"
	"sync"
	"time"
)

// room is a chat room as its members see it.
type room struct {
	soak *soak
	name string

	mu          sync.Mutex
	members     map[string][]member // the connected ones, by backend
	lastBackend string              // of the member that has joined last
	split       *split              // nil while the room is whole
}

// member is a client in a room.
type member struct {
	pop  string
	sent time.Time // when it asked to join
}

func (m member) String() string { return "(" + m.pop + " since " + clock(m.sent) + ")" }

// split is a time in which a room has members at several backends.
type split struct {
	since    time.Time
	backends []string
	pops     []string // that the members have passed, or may have
	members  string   // at its beginning
}

// inviteTime is the time that the first member of a room takes to invite others. The room's binding travels meanwhile.
const inviteTime = 600 * time.Millisecond

// runRoom keeps a new room busy for a time. The first member opens the room before it invites the others, as the manual advises.
func (s *soak) runRoom(ctx context.Context, lasts time.Duration, invited int) {
	ctx, cancel := context.WithTimeout(ctx, lasts)
	defer cancel()
	r := &room{soak: s, name: fmt.Sprintf("%x", rand.Uint64()), members: map[string][]member{}}
	var members sync.WaitGroup
	members.Go(func() { r.runMember(ctx) })
	for !r.isOpen() && pause(ctx, 20*time.Millisecond) {
	}
	pause(ctx, inviteTime)
	for range invited {
		members.Go(func() { r.runMember(ctx) })
	}
	members.Wait()
}

// runMember joins the room at any POP, stays for a while or until its stream is ended, and joins again. Many stay for
// longer than any allowance, so a split does not end by itself in time.
func (r *room) runMember(ctx context.Context) {
	for pause(ctx, rand.N(200*time.Millisecond)) {
		p := r.soak.anyPOP()
		sent := time.Now()
		res, err := r.soak.send(ctx, p, chat, http.MethodGet, fmt.Sprintf("room=%s&work=%ds", r.name, 1+rand.IntN(30)))
		if err != nil {
			continue
		}
		backend := res.Header.Get("Server")
		m := member{p.name, sent}
		r.join(backend, m)
		_, _ = io.Copy(io.Discard, res.Body) // any end is a reason to join again
		res.Body.Close()
		r.leave(backend, m)
	}
}

func (r *room) isOpen() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return len(r.members) > 0
}

func (r *room) join(backend string, m member) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.soak.journal.count(splitRooms.total)
	if r.lastBackend != "" && r.lastBackend != backend {
		r.soak.journal.count("moves of rooms")
	}
	r.lastBackend = backend
	r.members[backend] = append(r.members[backend], m)
	if len(r.members) == 1 {
		return
	}
	if r.split == nil {
		r.split = &split{since: time.Now(), members: fmt.Sprint(r.members, ", the newest at ", backend)}
	}
	for id, members := range r.members {
		r.split.backends = append(r.split.backends, id)
		r.split.pops = append(r.split.pops, r.soak.gatewaysOf(id)...)
		for _, other := range members {
			r.split.pops = append(r.split.pops, other.pop)
		}
	}
}

// leave removes a member, and notes the split that this ends.
func (r *room) leave(backend string, m member) {
	r.mu.Lock()
	defer r.mu.Unlock()
	i := slices.Index(r.members[backend], m)
	r.members[backend] = slices.Delete(r.members[backend], i, i+1)
	if len(r.members[backend]) == 0 {
		delete(r.members, backend)
	}
	if r.split == nil || len(r.members) > 1 {
		return
	}
	ended, now := r.split, time.Now()
	r.split = nil
	text := fmt.Sprintf("room %s split into %s, until its member at %s left %s at %s", r.name, ended.members, m.pop, backend, clock(now))
	r.soak.journal.add(finding{splitRooms, "", ended.since, text, func(h history) string { return h.allowSplit(ended, now) }})
}
