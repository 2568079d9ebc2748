package bindings

import (
	"context"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/edgeproxy/edgeproxy/internal/affinitykey"
	"github.com/edgeproxy/edgeproxy/internal/current"
	"github.com/edgeproxy/edgeproxy/internal/loops/sleep"
	"github.com/edgeproxy/edgeproxy/internal/loops/ticks"
	"github.com/edgeproxy/edgeproxy/internal/loops/wakeup"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/node/internal/members/poplist"
)

// The keys of the messages. One replaces a waiting one with the same key, so a stalled stream holds no more than
// maxWaiting messages with news, and one table.
const (
	keyPrefix  = "keys/"
	askKey     = keyPrefix + "?"     // asks for the whole table
	partPrefix = keyPrefix + "part/" // of that table
	endKey     = keyPrefix + "end"   // follows its last part
	maxWaiting = 256
)

const (
	// newsPause follows each message with news. With affinitykey.NewsPerCall, that is up to 10,000 keys a second for a service.
	newsPause = 5 * time.Millisecond
	// entriesPerMessage keeps a message below the limit of its stream, even with the longest names.
	entriesPerMessage = 500
	// askedPOPs is the number of POPs that are asked for their tables at once. All have nearly the same.
	askedPOPs = 2
)

// Peers are the other POPs.
type Peers interface {
	poplist.Source
	// Send sends a message. It does not wait, and the message may be lost.
	Send(peer, key string, body []byte)
}

// Sharer exchanges the bindings of affinity keys with the other POPs. It sends each change at once, and asks for the
// whole table when a stream opens. That covers new POPs, restarts and partitions. It sends nothing unless a service has
// the option. It is safe for concurrent use.
type Sharer struct {
	table       *affinitykey.Table
	rows        current.Rows
	peers       Peers
	paths       func() map[string]poplist.Path
	fanoutLimit int

	hasTable  atomic.Bool // a POP has sent its table, or there was none to wait for
	look      chan struct{}
	answering sync.Mutex // so that only one copy of the table is made at a time

	// Only Run uses these.
	sent  int
	asked map[string]time.Time // the start of each POP's stream when it was last looked at
}

// NewSharer returns a sharer. paths returns the POPs with a stream, and fanoutLimit is the setting fanout_limit.
func NewSharer(table *affinitykey.Table, rows current.Rows, peers Peers, paths func() map[string]poplist.Path, fanoutLimit int) *Sharer {
	return &Sharer{table: table, rows: rows, peers: peers, paths: paths, fanoutLimit: fanoutLimit, look: make(chan struct{}, 1)}
}

// Run sends until ctx ends.
func (s *Sharer) Run(ctx context.Context) {
	every := ticks.NewTicker(time.Second)
	defer every.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-every.C:
			s.ask()
		case <-s.look:
			s.ask()
		case <-s.table.HasNews():
			s.sendNews()
			sleep.For(ctx, newsPause)
		}
	}
}

// audience returns the POPs that share keys with this one: all. Above the fanout limit they are those of its region, or
// none if that is too large too.
func (s *Sharer) audience() (names []string) {
	list := s.peers.POPs()
	isLarge := len(list.Peers) >= s.fanoutLimit
	for _, p := range list.Alive {
		if p.Can(poplist.AffinityKeys) && (!isLarge || p.Region == list.Self.Region) {
			names = append(names, p.Name)
		}
	}
	if len(names) >= s.fanoutLimit {
		return nil
	}
	return names
}

func (s *Sharer) hasKeyedService() bool {
	return slices.ContainsFunc(s.rows.Snapshot().Services, func(v mesh.Service) bool { return v.AffinityKey != "" })
}

func (s *Sharer) sendNews() {
	news, audience := s.table.TakeNews(), s.audience()
	for some := range slices.Chunk(news, entriesPerMessage) {
		s.sent++
		key, body := keyPrefix+strconv.Itoa(s.sent%maxWaiting), affinitykey.Encode(some, time.Now())
		for _, name := range audience {
			s.peers.Send(name, key, body)
		}
	}
}

// ask asks for the tables of POPs whose stream is new. In a large mesh, the first question opens that stream.
func (s *Sharer) ask() {
	if !s.hasKeyedService() {
		s.asked = nil
		return
	}
	paths, asked := s.paths(), map[string]time.Time{}
	opensStreams := len(s.peers.POPs().Peers) >= s.fanoutLimit
	var due []string
	for _, name := range s.audience() {
		before, wasAsked := s.asked[name]
		switch path, hasStream := paths[name]; {
		case hasStream && !path.Since.Equal(before), !hasStream && !wasAsked && opensStreams:
			due, asked[name] = append(due, name), path.Since
		case wasAsked:
			asked[name] = before
		}
	}
	s.asked = asked
	rand.Shuffle(len(due), func(i, j int) { due[i], due[j] = due[j], due[i] })
	for _, name := range due[:min(len(due), askedPOPs)] {
		s.peers.Send(name, askKey, nil)
	}
}

// AwaitsTable reports whether this POP has yet to get the keys of the others. Once it has returned false, it always does.
func (s *Sharer) AwaitsTable() bool {
	if !s.hasTable.Load() && (!s.hasKeyedService() || len(s.audience()) == 0) {
		s.hasTable.Store(true)
	}
	if s.hasTable.Load() {
		return false
	}
	wakeup.Send(s.look)
	return true
}

// IsMessage reports whether a message with this key is for Receive.
func IsMessage(key string) bool { return strings.HasPrefix(key, keyPrefix) }

// Receive processes a message of another POP.
func (s *Sharer) Receive(peer, key string, body []byte) error {
	switch key {
	case askKey:
		go s.answer(peer)
	case endKey:
		s.hasTable.Store(true)
	}
	now := time.Now()
	return affinitykey.Decode(body, now, func(e affinitykey.Entry) { s.table.Merge(e, now) })
}

func (s *Sharer) answer(peer string) {
	s.answering.Lock()
	defer s.answering.Unlock()
	parts := 0
	for entries := range s.table.All(time.Now()) {
		for some := range slices.Chunk(entries, entriesPerMessage) {
			parts++
			s.peers.Send(peer, partPrefix+strconv.Itoa(parts), affinitykey.Encode(some, time.Now()))
		}
	}
	s.peers.Send(peer, endKey, nil)
}
