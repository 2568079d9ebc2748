package meshwide_test

import (
	"flag"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/edgeproxy/edgeproxy/node/internal/meshwide"
	"github.com/edgeproxy/edgeproxy/proxy/route"
	"github.com/edgeproxy/edgeproxy/proxy/route/affinity"
)

var (
	firstSeed = flag.Uint64("seed", 1, "first seed of TestKeyHistories")
	seedCount = flag.Uint64("seeds", 5, "number of seeds of TestKeyHistories")
)

const (
	historyLength = 10
	healingTime   = 15 * time.Second // after a fault has ended
	newsTime      = time.Second / 2  // for a binding to reach all POPs
)

// TestKeyHistories puts rooms with the options of their guide through random faults. The routers, tables, sharers and
// followers are real. A key may move only if its backend has failed or gone (world.arrive), and each room must be whole
// soon after a fault (world.checkRooms).
//
// The scheduler does not follow the seed, so repeat a failure several times:
//
//	go test ./node/internal/meshwide -run TestKeyHistories -seed 17 -seeds 1 -count 20
func TestKeyHistories(t *testing.T) {
	for seed := *firstSeed; seed < *firstSeed+*seedCount; seed++ {
		t.Run(fmt.Sprint("seed=", seed), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				random := rand.New(rand.NewPCG(seed, 0))
				h := history{newWorld(t, time.Duration(20+random.IntN(130))*time.Millisecond), random}
				defer h.stop()
				h.run()
			})
		})
	}
}

// history invents the faults of a world. Each step returns when its fault has ended.
type history struct {
	*world
	random *rand.Rand
}

var steps = map[string]func(history){
	"drain": history.drain, "remove": history.remove, "crash": history.crash, "stall": history.stall,
	"late row": history.addLate, "restart": history.restart, "upgrade": history.upgrade, "cut": history.cut,
	"reused id": history.reuseID, "crash and removal": history.crashAndRemove,
}

func (h history) run() {
	for _, pop := range modelPOPs { // otherwise the host of a room could still wait when the members come
		for h.process(pop).sharer.AwaitsTable() {
			time.Sleep(50 * time.Millisecond)
		}
	}
	h.openRooms(6)
	for range historyLength {
		name := oneOf(h, slices.Sorted(maps.Keys(steps)))
		h.t.Log(time.Now().Format(time.TimeOnly), name)
		steps[name](h)
		time.Sleep(healingTime)
		h.checkRooms()
		if h.t.Failed() {
			return
		}
		h.forgetFaults()
	}
}

func oneOf[T any](h history, all []T) T { return all[h.random.IntN(len(all))] }

func (h history) upTo(longest time.Duration) time.Duration {
	return time.Duration(h.random.Int64N(int64(longest)))
}

// openRooms lets the host of each room invite a member at each POP. The manual asks for that order.
func (h history) openRooms(n int) {
	var rooms []*chatRoom
	for range n {
		r := h.addRoom("")
		h.addMember(r, oneOf(h, modelPOPs))
		rooms = append(rooms, r)
	}
	time.Sleep(newsTime)
	for _, r := range rooms {
		for _, pop := range modelPOPs {
			h.addMember(r, pop)
		}
	}
	time.Sleep(newsTime)
}

// visit lets members join some rooms, within a few seconds.
func (h history) visit() {
	for range 1 + h.random.IntN(8) {
		h.addMember(oneOf(h, h.rooms), oneOf(h, modelPOPs))
		time.Sleep(h.upTo(time.Second))
	}
}

// takeOut lets all POPs see a change of the rows at nearly the same time.
func (h history) takeOut(change func(b *server)) *server {
	b := oneOf(h, h.listed())
	h.change(func() { b.isExcused = true; change(b) })
	for _, pop := range modelPOPs {
		h.sendRows(pop)
		time.Sleep(h.upTo(10 * time.Millisecond))
	}
	h.visit()
	return b
}

func (h history) drain() {
	b := h.takeOut(func(b *server) { b.isDrained = true })
	h.change(func() { b.isDrained = false })
	for _, pop := range modelPOPs {
		h.sendRows(pop)
	}
}

func (h history) remove() {
	if len(h.listed()) > 3 {
		h.takeOut(func(b *server) { b.isRemoved = true })
	}
}

func (h history) crash() {
	b := oneOf(h, h.listed())
	h.change(func() { b.isExcused, b.hasCrashed = true, true })
	h.disconnect(func(m *member) bool { return m.backend == b.id })
	h.visit()
	h.judge(b, true)
	h.visit()
	h.change(func() { b.hasCrashed = false })
	h.judge(b, false)
}

// crashAndRemove lets some POPs choose with the row of the lost backend, and others without it. That may split a room,
// so all keys may move until it has healed.
func (h history) crashAndRemove() {
	if len(h.listed()) <= 3 {
		return
	}
	b := oneOf(h, h.listed())
	h.change(func() {
		b.hasCrashed, b.isRemoved = true, true
		for _, other := range h.servers {
			other.isExcused = true
		}
	})
	h.disconnect(func(m *member) bool { return m.backend == b.id })
	for _, pop := range modelPOPs {
		time.Sleep(h.upTo(h.distance))
		h.sendRows(pop)
	}
	h.visit()
}

// stall is too short for a health check, and ends no connection.
func (h history) stall() {
	b := oneOf(h, h.listed())
	h.change(func() { b.isExcused, b.isStalled = true, true })
	h.visit()
	h.change(func() { b.isStalled = false })
}

func (h history) addLate() {
	h.addServer(oneOf(h, modelPOPs)[:2])
	h.sendRowsLate()
}

// reuseID brings a removed backend back, as a new replica does that gets the address of an old one.
func (h history) reuseID() {
	if i := slices.IndexFunc(h.servers, func(b *server) bool { return b.isRemoved }); i >= 0 {
		h.change(func() { *h.servers[i] = server{id: h.servers[i].id, region: h.servers[i].region} })
		h.sendRowsLate()
	}
}

// sendRowsLate opens rooms while one POP lacks the present rows.
func (h history) sendRowsLate() {
	late := oneOf(h, modelPOPs)
	for _, pop := range modelPOPs {
		if pop != late {
			h.sendRows(pop)
		}
	}
	h.openRooms(4)
	time.Sleep(h.upTo(20 * time.Second))
	h.sendRows(late)
}

// restart lets the members return as soon as the POP has its rows.
func (h history) restart() {
	old := h.process(oneOf(h, modelPOPs))
	old.retire()
	time.Sleep(h.upTo(3 * time.Second))
	h.start(old.name, affinity.NewAddresses(time.Hour, 0))
	h.disconnect(func(m *member) bool { return m.process == old })
	h.visit()
}

// upgrade has the order of Node.handOver. At each stage, the old process ends a login.
func (h history) upgrade() {
	old, next := h.process(oneOf(h, modelPOPs)), affinity.NewAddresses(time.Hour, 0)
	var sessions []*chatRoom
	logIn := func() {
		time.Sleep(h.upTo(time.Second))
		r := h.addRoom(oneOf(h, h.listed()).id)
		old.router.AssignKey(route.Query{App: "web"}, r.key, r.backend, time.Now())
		sessions = append(sessions, r)
	}
	copiedAt := time.Now()
	for entries := range old.keys.All(copiedAt) {
		_ = affinity.Decode(affinity.Encode(entries, copiedAt), copiedAt, func(e affinity.Entry) { next.Keys().Merge(e, copiedAt) })
	}
	logIn()
	old.retire()
	old.keys.AnnounceSince(copiedAt, time.Now())
	stop := meshwide.ForwardKeys(old.keys, func(body []byte) error { return next.Keys().Adopt(body, time.Now()) })
	logIn()
	h.start(old.name, next)
	time.Sleep(2 * time.Second) // until the POPs have exchanged their tables
	logIn()
	stop()
	h.disconnect(func(m *member) bool { return m.process == old })
	time.Sleep(newsTime)
	for _, r := range sessions {
		h.addMember(r, oneOf(h, modelPOPs))
	}
}

// cut parts a POP from the others, and from one backend or from all those of other regions.
func (h history) cut() {
	pop, one, cutsRegions := oneOf(h, modelPOPs), oneOf(h, h.listed()), h.random.IntN(2) == 0
	h.change(func() {
		h.cutOff = pop
		for _, b := range h.servers {
			if cutsRegions && b.region != pop[:2] || !cutsRegions && b == one {
				b.isExcused, b.cutFrom = true, pop
			}
		}
	})
	h.visit()
	time.Sleep(h.upTo(30 * time.Second))
	h.visit()
	h.change(func() {
		h.cutOff, h.processes[pop].since = "", time.Now()
		for _, b := range h.servers {
			b.cutFrom = ""
		}
	})
}
