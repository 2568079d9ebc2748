package meshwide_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/edgeproxy/edgeproxy/proxy/route"
	"github.com/edgeproxy/edgeproxy/proxy/route/affinity"
)

func TestStreamFollowsItsKeyToABackendThatConnectsSlowly(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, 2*time.Second) // so a connect to another region takes 4 s
		defer w.stop()
		time.Sleep(healingTime)
		p, r := w.process("ap1"), w.addRoom("")
		w.addMember(r, p.name)
		time.Sleep(healingTime)
		w.change(func() { w.serverLocked("ap-4").isExcused = true })
		p.keys.Bind(affinity.Key{Service: "web", Hash: r.key}, "ap-4", "us-2", time.Now())
		c := p.router.Pick(route.Query{App: "web", Key: r.key}, nil, time.Now(), 0)
		p.router.Failed(c, time.Now())
		c.Slot.Release(0)
		time.Sleep(healingTime)
		w.checkRooms()
	})
}
