package proxy

import (
	"net/netip"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/proxy/outcome"
	"github.com/edgeproxy/edgeproxy/proxy/route"
	"github.com/edgeproxy/edgeproxy/proxy/route/affinity"
)

func TestClientThatGetsOnlyAGreetingCountsOnce(t *testing.T) {
	var apps outcome.Apps
	slots, addr := &route.NewRouter(affinity.NewAddresses(0, 0)).Slots, netip.MustParseAddr("192.0.2.1")
	greeted := func(backend string) *connInfo {
		addr = addr.Next()
		c := &connInfo{service: &service{outcomes: apps.Of("db")}, peer: netip.AddrPortFrom(addr, 1), slot: slots.Get(backend), pickedAt: time.Now(), connectTime: 1}
		c.onBackendData(0, 10)
		return c
	}
	for range 2 {
		c := greeted("serves")
		c.onBackendData(5, 20)
		c.countEnd(endOpen, false, 5, 20, time.Now())
	}
	greeted("serves").countEnd(endOpen, false, 0, 10, time.Now()) // a port monitor
	for range 4 {
		c := greeted("hangs")
		c.checkWait(5, 10, 6*time.Second)
		c.countEnd(endOpen, false, 5, 10, time.Now())
	}
	counts, verdict := apps.Counts()["db"], slots.Get("hangs").Streak().Verdict()
	if counts[outcome.Served] != 3 || counts.Total() != 7 || verdict != outcome.Stuck {
		t.Errorf("counts %v, the backend that hangs has %s", counts.ByName(), verdict)
	}
}
