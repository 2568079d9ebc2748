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
	members     map[string][]string // the POPs of the connected members, by backend
	lastBackend string              // of the member that has joined last
	split       *split              // nil while the room is whole
}

// split is a time in which a room has members at several backends.
type split struct {
	since    time.Time
	backends []string
	pops     []string // that the members have passed, or may have
	members  string   // at its beginning
}

// runRoom keeps a new room busy for a minute or two. In one of four rooms, all members arrive at once. In the others,
// the first member opens the room before it invites them.
func (s *soak) runRoom(ctx context.Context) {
	const invited = 3
	ctx, cancel := context.WithTimeout(ctx, time.Minute+rand.N(time.Minute))
	defer cancel()
	r := &room{soak: s, name: fmt.Sprintf("%x", rand.Uint64()), members: map[string][]string{}}
	began := time.Now()
	var members sync.WaitGroup
	members.Go(func() { r.runMember(ctx) })
	if rand.IntN(4) == 0 {
		s.journal.addPeriod(firstMembers, r.name, began)
	} else {
		for !r.isOpen() && pause(ctx, 100*time.Millisecond) {
		}
		s.journal.addPeriod(opening, r.name, began)
		pause(ctx, stallTime) // the binding is on its way
	}
	for range invited {
		members.Go(func() { r.runMember(ctx) })
	}
	members.Wait()
}

// runMember joins the room at any POP, stays for a while or until its stream is ended, and joins again. Many stay for
// longer than healTime, so a split does not end by itself in time.
func (r *room) runMember(ctx context.Context) {
	for pause(ctx, rand.N(200*time.Millisecond)) {
		p := r.soak.anyPOP()
		res, err := r.soak.send(ctx, p, chat, http.MethodGet, fmt.Sprintf("room=%s&work=%ds", r.name, 1+rand.IntN(40)))
		if err != nil {
			continue
		}
		backend := res.Header.Get("Server")
		r.join(backend, p.name)
		_, _ = io.Copy(io.Discard, res.Body) // any end is a reason to join again
		res.Body.Close()
		r.leave(backend, p.name)
	}
}

func (r *room) isOpen() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return len(r.members) > 0
}

func (r *room) join(backend, pop string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.soak.journal.count(splitRooms.total)
	if r.lastBackend != "" && r.lastBackend != backend {
		r.soak.journal.count("moves of rooms")
	}
	r.lastBackend = backend
	r.members[backend] = append(r.members[backend], pop)
	if len(r.members) == 1 {
		return
	}
	if r.split == nil {
		r.split = &split{since: time.Now(), members: fmt.Sprint(r.members, ", the newest at ", backend)}
	}
	for id, pops := range r.members {
		r.split.backends = append(r.split.backends, id)
		r.split.pops = slices.Concat(r.split.pops, pops, r.soak.gatewaysOf(id))
	}
}

// leave removes a member, and notes the split that this ends.
func (r *room) leave(backend, pop string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	i := slices.Index(r.members[backend], pop)
	r.members[backend] = slices.Delete(r.members[backend], i, i+1)
	if len(r.members[backend]) == 0 {
		delete(r.members, backend)
	}
	if r.split == nil || len(r.members) > 1 {
		return
	}
	ended, now := r.split, time.Now()
	r.split = nil
	text := fmt.Sprintf("room %s split into %s, until its member at %s left %s at %s", r.name, ended.members, pop, backend, clock(now))
	r.soak.journal.add(finding{splitRooms, ended.since, text, func(h history) string { return h.excuseSplit(r.name, ended, now) }})
}
