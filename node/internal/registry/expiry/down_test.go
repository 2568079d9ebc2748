package expiry

import (
	"testing"
	"time"
)

func TestDownBackendExpiresWhileItsPOPIsAway(t *testing.T) {
	s := newTrackerTest()
	s.expected["eu"] = true
	s.registered("dead", "eu", 0)
	s.registered("alive", "eu", 0)
	s.pass(time.Second, "eu")
	after := func(when string, d time.Duration, wantExpired string, down ...string) {
		t.Helper()
		s.down = down
		expired, deleted := s.pass(d)
		expect(t, when, expired, deleted, wantExpired, "[]")
	}
	after("up", 2*testTTL, "[]")
	after("down for less than a TTL", testTTL-time.Second, "[]", "dead")
	after("up for a moment", time.Second, "[]")
	after("down again", testTTL-time.Second, "[]", "dead")
	after("down for a TTL", 2*time.Second, "[dead]", "dead")
	after("another app has its address", testTTL, "[dead]")
	s.heartbeats["dead"] = s.now
	after("down with a heartbeat", testTTL/2, "[]", "dead")
	s.heartbeats["dead"] = s.now
	after("down with another heartbeat", testTTL-time.Second, "[]", "dead")
	after("down for long", 12*testTTL, "[dead]", "dead")

	expired, deleted := s.pass(2*testTTL, "eu")
	expect(t, "the POP is back", expired, deleted, "[alive dead]", "[]")
}
