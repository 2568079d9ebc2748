package fanout

import (
	"container/heap"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"pgregory.net/rapid"
)

// treeNetwork runs Trees on a graph whose links have delays, message by message.
type treeNetwork struct {
	names  []string
	trees  map[string]*Trees
	delay  map[[2]string]int
	queue  messages
	now    int
	seen   map[string]map[string]bool // by POP, by write
	copies map[string]int             // how many copies arrived, by write
}

type message struct {
	at, order      int
	from, to, kind string
	origin, write  string
}

type messages []message

func (m messages) Len() int { return len(m) }
func (m messages) Less(i, j int) bool {
	return m[i].at < m[j].at || m[i].at == m[j].at && m[i].order < m[j].order
}
func (m messages) Swap(i, j int) { m[i], m[j] = m[j], m[i] }
func (m *messages) Push(x any)   { *m = append(*m, x.(message)) }
func (m *messages) Pop() any {
	old := *m
	last := old[len(old)-1]
	*m = old[:len(old)-1]
	return last
}

func newTreeNetwork(n int, rnd *rand.Rand) *treeNetwork {
	r := &treeNetwork{trees: map[string]*Trees{}, delay: map[[2]string]int{}, seen: map[string]map[string]bool{}, copies: map[string]int{}}
	w := randomWorld(n, rnd)
	r.names = w.names
	for _, name := range w.names {
		r.trees[name], r.seen[name] = NewTrees(name), map[string]bool{}
	}
	for a, links := range w.graph() {
		for b := range links {
			r.trees[a].Up(b)
			r.delay[[2]string{min(a, b), max(a, b)}] = 0
		}
	}
	for _, a := range w.names {
		for _, b := range w.names {
			if _, ok := r.delay[[2]string{a, b}]; ok {
				r.delay[[2]string{a, b}] = 1 + rnd.IntN(100)
			}
		}
	}
	return r
}

func (r *treeNetwork) send(m message) {
	if !r.trees[m.from].Linked(m.to) {
		return
	}
	m.at, m.order = r.now+r.delay[[2]string{min(m.from, m.to), max(m.from, m.to)}], r.order()
	heap.Push(&r.queue, m)
}

func (r *treeNetwork) order() int { return r.now*1_000_000 + r.queue.Len() }

func (r *treeNetwork) push(at, origin, write, from string) {
	r.seen[at][write] = true
	for _, to := range r.trees[at].Targets(nil, origin, from) {
		r.send(message{from: at, to: to, kind: "push", origin: origin, write: write})
	}
}

// run delivers all messages.
func (r *treeNetwork) run() {
	for r.queue.Len() > 0 {
		m := heap.Pop(&r.queue).(message)
		r.now = m.at
		t := r.trees[m.to]
		if !t.Linked(m.from) {
			continue
		}
		answer := message{from: m.to, to: m.from, origin: m.origin}
		switch {
		case m.kind == "prune":
			t.Pruned(m.from, []string{m.origin})
		case m.kind == "graft":
			t.Grafted(m.from, []string{m.origin})
		case r.seen[m.to][m.write]:
			r.copies[m.write]++
			if t.Again(m.origin, m.from) {
				answer.kind = "prune"
				r.send(answer)
			}
		default:
			r.copies[m.write]++
			if t.First(m.origin, m.from) {
				answer.kind = "graft"
				r.send(answer)
			}
			r.push(m.to, m.origin, m.write, m.from)
		}
	}
}

// lacking returns the POPs that did not get a write.
func (r *treeNetwork) lacking(write string) (names []string) {
	for _, name := range r.names {
		if r.trees[name] != nil && !r.seen[name][write] {
			names = append(names, name)
		}
	}
	return names
}

// cut removes a link on both sides and sends the grafts that follow.
func (r *treeNetwork) cut(a, b string) {
	for _, side := range [][2]string{{a, b}, {b, a}} {
		grafts := r.trees[side[0]].Down(side[1])
		for _, to := range r.trees[side[0]].Links() {
			for _, origin := range grafts[to] {
				r.send(message{from: side[0], to: to, kind: "graft", origin: origin})
			}
		}
	}
}

// TestOneCopy checks that the first write of an origin goes over all links, and that each later one
// reaches every POP once, even if other POPs write at the same time.
func TestOneCopy(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		rnd := rand.New(rand.NewPCG(rapid.Uint64().Draw(t, "seed"), 1))
		r := newTreeNetwork(rapid.IntRange(3, 60).Draw(t, "POPs"), rnd)
		for round := range 4 {
			for _, origin := range r.names[:min(5, len(r.names))] { // all at the same time
				r.push(origin, origin, fmt.Sprint(origin, round), "")
			}
			r.run()
			for _, origin := range r.names[:min(5, len(r.names))] {
				write := fmt.Sprint(origin, round)
				if who := r.lacking(write); len(who) > 0 {
					t.Fatalf("round %d: %v did not get it", round, who)
				}
				if n := r.copies[write]; round > 1 && n != len(r.names)-1 {
					t.Errorf("round %d: %d copies at %d POPs", round, n, len(r.names)-1)
				}
			}
		}
	})
}

// TestLostLinks removes links. The next write still arrives wherever the graph is connected, and the one
// after it in one copy.
func TestLostLinks(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		rnd := rand.New(rand.NewPCG(rapid.Uint64().Draw(t, "seed"), 1))
		r := newTreeNetwork(rapid.IntRange(8, 60).Draw(t, "POPs"), rnd)
		origin := r.names[0]
		for i := range 3 {
			r.push(origin, origin, fmt.Sprint("before", i), "")
			r.run()
		}
		for _, name := range r.names {
			links := r.trees[name].Links()
			if a := links[rnd.IntN(len(links))]; rnd.IntN(3) == 0 && len(links) > 2 && len(r.trees[a].Links()) > 2 {
				r.cut(name, a)
			}
		}
		whole := r.reach(origin)
		r.run()
		for i := range 3 {
			write := fmt.Sprint("after", i)
			r.push(origin, origin, write, "")
			r.run()
			// If all sources of a POP are below it in the tree, it finds the write only by its neighbours'
			// heads. This test has no heads, so some POPs may lack it.
			for again := true; again; {
				again = false
				for _, name := range r.lacking(write) {
					again = r.seek(name, origin, write) || again
				}
				r.run()
			}
		}
		if n := r.copies["after2"]; len(whole) > 1 && n > len(whole)-1 {
			t.Errorf("%d copies at %d POPs", n, len(whole))
		}
		for name := range whole {
			if !r.seen[name]["after0"] {
				t.Errorf("%s did not get the first write after the cuts", name)
			}
		}
	})
}

// seek does what a POP does when a neighbour announces that it has the write.
func (r *treeNetwork) seek(name, origin, write string) bool {
	for _, p := range r.trees[name].Links() {
		if r.seen[p][write] && r.trees[name].Seek(p, []string{origin}) {
			r.send(message{from: name, to: p, kind: "graft", origin: origin})
			r.send(message{from: p, to: name, kind: "push", origin: origin, write: write})
			return true
		}
	}
	return false
}

// reach returns the POPs that can be reached from this one.
func (r *treeNetwork) reach(from string) map[string]bool {
	seen, queue := map[string]bool{from: true}, []string{from}
	for len(queue) > 0 {
		for _, p := range r.trees[queue[0]].Links() {
			if !seen[p] {
				seen[p] = true
				queue = append(queue, p)
			}
		}
		queue = queue[1:]
	}
	return seen
}

// TestLastLink checks that the only link for an origin's writes is not pruned.
func TestLastLink(t *testing.T) {
	tr := NewTrees("a")
	tr.Up("b")
	tr.Up("c")
	if !tr.Again("o", "b") {
		t.Error("a second copy, and no prune")
	}
	if tr.Again("o", "c") {
		t.Error("the last link is pruned")
	}
	if !tr.First("o", "b") {
		t.Error("a link that was pruned and is the quickest again is not grafted")
	}
	if !tr.Again("a", "b") || !tr.Again("a", "c") {
		t.Error("what was written here is taken back")
	}
	if got := tr.Down("b"); len(got) != 0 {
		t.Errorf("grafts %v, but c feeds it", got)
	}
}

// TestTargets checks that a write is not sent back, not to its origin, and not over pruned links.
func TestTargets(t *testing.T) {
	tr := NewTrees("a")
	for _, p := range []string{"e", "b", "d", "c"} {
		tr.Up(p)
	}
	tr.Pruned("d", []string{"e"})
	tr.Pruned("nobody", []string{"e"})
	if got := tr.Targets(nil, "e", "b"); !slices.Equal(got, []string{"c"}) {
		t.Errorf("%v, want c", got)
	}
	tr.Grafted("d", []string{"e"})
	if got := tr.Targets(nil, "e", ""); !slices.Equal(got, []string{"b", "c", "d"}) {
		t.Errorf("%v, want b, c, d", got)
	}
}

// TestManyOrigins checks that invented names take limited memory, and that writes beyond go over all links.
func TestManyOrigins(t *testing.T) {
	tr := NewTrees("a")
	tr.Up("b")
	tr.Up("c")
	for i := range maxOrigins + 100 {
		tr.Pruned("b", []string{fmt.Sprint(i)})
	}
	if n := len(tr.Origins()); n != maxOrigins {
		t.Errorf("%d origins are kept", n)
	}
	if got := tr.Targets(nil, fmt.Sprint(maxOrigins+50), ""); len(got) != 2 {
		t.Errorf("one too many goes to %v", got)
	}
	if tr.Again(fmt.Sprint(maxOrigins+50), "b") {
		t.Error("one too many is pruned")
	}
}

func TestRetainForgetsOnlyEndedOrigins(t *testing.T) {
	trees := NewTrees("self")
	trees.Up("a")
	trees.Up("b")
	for i := range 1000 {
		trees.Pruned("b", []string{fmt.Sprint("ended-", i)})
	}
	trees.Pruned("a", []string{"self", "live"})
	trees.Retain(func(origin string) bool { return origin == "live" })
	if origins := trees.Origins(); !slices.Equal(origins, []string{"live", "self"}) {
		t.Errorf("%d origins are left", len(origins))
	}
	for origin, want := range map[string][]string{"self": {"b"}, "live": {"b"}, "new": {"a", "b"}} {
		if got := trees.Targets(nil, origin, ""); !slices.Equal(got, want) {
			t.Errorf("writes of %s go to %v, want %v", origin, got, want)
		}
	}
}
