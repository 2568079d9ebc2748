package monitor_test

import (
	"testing"
	"time"
)

func TestRateLimitOfAnOutlier(t *testing.T) {
	inShop(t, "is no recovery", func(s *shop) {
		s.browse("/")
		s.breakNear(status(502))
		s.expect(true, 2*time.Second)
		s.near.set(status(429))
		s.expectNot(false, time.Minute)
		s.near.set(status(200))
		s.expect(false, 4*time.Second)
	})
	inShop(t, "is a recovery if the POP always gets it", func(s *shop) {
		works := filter(status(429), status(200))
		s.near.set(works)
		s.browse("/")
		s.breakNear(status(502))
		s.expect(true, 2*time.Second)
		s.near.set(works)
		s.expect(false, 4*time.Second)
	})
}

func TestSlowHomePageIsAskedSeldom(t *testing.T) {
	inShop(t, "beside a broken link", func(s *shop) {
		s.near.set(byPath("/odd", status(500), delayed(600*time.Millisecond, status(200))))
		s.browse("/")
		s.near.takeChecks()
		for who := range byte(60) {
			s.visitAt(s.near, who, "/odd")
			time.Sleep(time.Second)
		}
		if n := len(s.near.takeChecks()); n > 10 {
			s.t.Errorf("the POP has asked %d times in a minute", n)
		}
	})
}
