package web_test

import (
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/internal/affinitykey"
	"github.com/edgeproxy/edgeproxy/mesh"
)

func TestRequestWaitsWhileItsKeyIsProvisional(t *testing.T) {
	const delay, enter = 200 * time.Millisecond, "GET /?room=42 HTTP/1.1\nHost: h\n\n"
	room := affinitykey.Key{Service: "web", Hash: affinitykey.Hash("42")}
	for _, losesToB := range []bool{false, true} {
		withPair(t, mesh.Service{AffinityKey: "query:room"}, func(p *pair) {
			p.affinity.SetTTL(time.Hour)
			keys, now := p.affinity.Keys(), time.Now()
			keys.Propose(room, "a", delay, now)
			done := p.start(visitor, enter)
			if losesToB {
				keys.Merge(affinitykey.Entry{Key: room, Binding: affinitykey.Binding{Backend: "b", Rank: -now.UnixMilli(), LastUse: now.UnixNano()}}, now)
			}
			p.expect(done, result{200, losesToB, delay})
			p.expect(p.start(visitor, enter), result{status: 200, isFar: losesToB})
		})
	}
}
