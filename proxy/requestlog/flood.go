package requestlog

import (
	"hash/maphash"
	"slices"
	"strings"
)

// likeness groups the requests of one flood. Each field is a hash that includes the ones above it,
// except that path does not include client.
type likeness struct {
	failure      uint64 // app, backend, status and cause; nothing that a client can vary at will
	minute       uint64
	client, path uint64
}

var seed = maphash.MakeSeed()

func likenessOf(r *Request) (l likeness) {
	mix := func(hash, more uint64) uint64 { return maphash.Comparable(seed, [2]uint64{hash, more}) }
	cause, _, _ := strings.Cut(r.Cause, ":") // the details can have ports
	l.failure = uint64(r.Status)
	for _, text := range [...]string{r.App, r.Backend, cause} {
		l.failure = mix(l.failure, maphash.String(seed, text))
	}
	client := r.Client.As16()
	l.minute = mix(l.failure, uint64(r.Time.Unix()/60))
	l.client, l.path = mix(l.minute, maphash.Comparable(seed, client)), mix(l.minute, maphash.String(seed, r.Path))
	return l
}

// Limits of a queue.
const (
	openQueue   = 256 << 10 // bytes up to which it takes every request
	maxQueue    = 512 << 10
	rareFailure = 50 // requests of one failure that it takes beyond openQueue
	rarePath    = 25 // of those, with one path
	rareClient  = 2  // of those, from one client
)

// queue holds the records that wait for the disk. When it fills, it takes only requests that differ from the others.
type queue struct {
	records []byte         // only appended to, so a copy of the slice can be read without a lock
	counts  map[uint64]int // beyond openQueue, by the hashes of likeness
}

func (q *queue) add(r *Request) {
	if len(q.records) < openQueue || len(q.records) < maxQueue && q.takesAsRare(likenessOf(r)) {
		q.records = appendRecord(q.records, r)
	}
}

func (q *queue) takesAsRare(l likeness) bool {
	if q.counts[l.failure] >= rareFailure || q.counts[l.client] >= rareClient || q.counts[l.path] >= rarePath {
		return false
	}
	if q.counts == nil {
		q.counts = map[uint64]int{}
	}
	q.counts[l.failure]++
	q.counts[l.client]++
	q.counts[l.path]++
	return true
}

// candidate is a record that thin may keep.
type candidate struct {
	likeness
	record record
	index  int
	turn   int // number of similar records that go before it
}

// thin returns at most size bytes of the records, in their order. The failures take turns at the room. Within a
// failure the minutes do, and within a minute the clients and paths. So a flood displaces only itself.
func thin(b []byte, size int) []byte {
	if len(b) <= size {
		return b
	}
	var all []candidate
	for rec, r := range records(b) {
		all = append(all, candidate{likeness: likenessOf(r), record: rec, index: len(all)})
	}
	slices.Reverse(all) // among equals, the newest stays
	takeTurns(all, func(l likeness) uint64 { return l.client })
	takeTurns(all, func(l likeness) uint64 { return l.path })
	takeTurns(all, func(l likeness) uint64 { return l.minute })
	takeTurns(all, func(l likeness) uint64 { return l.failure })
	return joinFirst(all, size)
}

// takeTurns reorders the candidates: the first of each group, then the second of each, and so on.
func takeTurns(all []candidate, groupOf func(likeness) uint64) {
	counts := map[uint64]int{}
	for i := range all {
		group := groupOf(all[i].likeness)
		all[i].turn = counts[group]
		counts[group]++
	}
	slices.SortStableFunc(all, func(a, b candidate) int { return a.turn - b.turn })
}

// joinFirst returns the records of the first candidates that fit into size bytes, in their original order.
func joinFirst(all []candidate, size int) []byte {
	n, used := 0, 0
	for ; n < len(all) && used+len(all[n].record) <= size; n++ {
		used += len(all[n].record)
	}
	slices.SortFunc(all[:n], func(a, b candidate) int { return a.index - b.index })
	joined := make([]byte, 0, used)
	for _, c := range all[:n] {
		joined = append(joined, c.record...)
	}
	return joined
}
