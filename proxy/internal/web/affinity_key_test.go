package web_test

import (
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/proxy/route/affinity"
)

func TestRequestWaitsWhileItsKeyIsProvisional(t *testing.T) {
	const delay, enter = 200 * time.Millisecond, "GET /?room=42 HTTP/1.1\nHost: h\n\n"
	room := affinity.Key{Service: "web", Hash: mesh.Hash("42")}
	for _, losesToB := range []bool{false, true} {
		withPair(t, mesh.Service{AffinityKey: "query:room"}, func(p *pair) {
			p.affinity.SetTTL(time.Hour)
			keys, now := p.affinity.Keys(), time.Now()
			keys.Propose(room, "a", delay, now)
			done := p.start(visitor, enter)
			if losesToB {
				keys.Merge(affinity.Entry{Key: room, Backend: "b", Rank: -now.UnixMilli(), LastUse: now.UnixNano()}, now)
			}
			p.expect(done, result{200, losesToB, delay})
			p.expect(p.start(visitor, enter), result{status: 200, isFar: losesToB})
		})
	}
}
