package tables

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"
)

const ms = time.Millisecond

var simulationStart = time.Date(2026, 11, 23, 12, 0, 0, 0, time.UTC)

// polls simulates the loop of Run in virtual time until end. The kernel reports writes at
// the times in notices, and each poll takes the same time and has the same result. It
// returns when the polls began.
func polls(end time.Duration, notices []time.Duration, takes time.Duration, o pollResult) (polled []time.Duration) {
	start := simulationStart
	o.took = takes
	var p pollSchedule
	for now, next := time.Duration(0), activePollInterval; ; {
		if len(notices) > 0 && notices[0] <= next {
			now = max(now, notices[0])
			var reported time.Duration
			for len(notices) > 0 && notices[0] <= now { // one poll covers several reports
				reported, notices = notices[0], notices[1:]
			}
			if rest := p.onNotify(start.Add(reported), start.Add(now)); rest > 0 {
				next = now + rest
				continue
			}
		} else {
			now = next
		}
		if now >= end {
			return polled
		}
		polled = append(polled, now)
		now += takes
		next = now + p.onPolled(start.Add(now), o)
	}
}

// gaps returns the times between polls.
func gaps(polled []time.Duration) (all []time.Duration) {
	for i := 1; i < len(polled); i++ {
		all = append(all, polled[i]-polled[i-1])
	}
	return all
}

// every returns the times from one time to another in equal steps.
func every(step, from, to time.Duration) (all []time.Duration) {
	for ; from < to; from += step {
		all = append(all, from)
	}
	return all
}

var idle = pollResult{notices: true}

// TestCommitAfterIdleIsSeenAtOnce: a commit is found within 1 ms, whenever in the idle
// interval the kernel reported its first byte. It takes up to 2 ms if the kernel sent more
// reports.
func TestCommitAfterIdleIsSeenAtOnce(t *testing.T) {
	t.Parallel()
	for begun := time.Second; begun < time.Second+2*idlePollInterval; begun += ms / 10 {
		for lasts := time.Duration(0); lasts <= ms; lasts += ms / 10 {
			committed := begun + lasts
			for most, notices := range map[time.Duration][]time.Duration{
				1 * ms: {begun},
				2 * ms: {begun, begun + lasts/2, committed},
			} {
				at := polls(begun+time.Second, notices, 0, idle)
				i, _ := slices.BinarySearch(at, committed)
				if late := at[i] - committed; late > most {
					t.Fatalf("noticed at %v, a commit at %v is seen after %v, want %v at most", notices, committed, late, most)
				}
			}
		}
	}
}

func TestEachCommitOfAStreamIsSeenAtOnce(t *testing.T) {
	const lasts = 5 * ms / 2
	notices := every(20*ms, time.Second, 2*time.Second)
	at := polls(3*time.Second, notices, 0, idle)
	for _, begun := range notices {
		if i, _ := slices.BinarySearch(at, begun+lasts); at[i] > begun+lasts+ms {
			t.Errorf("a commit at %v is seen at %v", begun+lasts, at[i])
		}
	}
}

// TestLongCommitIsSeenSoon: a commit that ends long after the last report, as on a slow disk, is
// found within 10 ms or a quarter of the time that it took.
func TestLongCommitIsSeenSoon(t *testing.T) {
	begun := time.Second
	at := polls(4*time.Second, []time.Duration{begun}, 0, idle)
	for takes := ms; takes < 2*time.Second; takes += ms {
		i, _ := slices.BinarySearch(at, begun+takes)
		if late := at[i] - begun - takes; late > max(activePollInterval, takes/4) || late > 250*ms {
			t.Errorf("a commit that takes %v is found %v later", takes, late)
		}
	}
}

// TestOwnCommitIsFollowedByFewPolls: but not if the kernel reports a write after it.
func TestOwnCommitIsFollowedByFewPolls(t *testing.T) {
	own := pollResult{notices: true, committed: simulationStart.Add(time.Second)}
	for notice, want := range map[time.Duration][2]int{time.Second: {2, 6}, time.Second + 5*ms: {15, 40}} {
		at := polls(2*time.Second, []time.Duration{notice}, 0, own)
		if i, _ := slices.BinarySearch(at, notice); len(at)-i < want[0] || len(at)-i > want[1] {
			t.Errorf("a report at %v is followed by polls at %v, want %d to %d", notice, at[i:], want[0], want[1])
		}
	}
}

func TestReportOfOwnCommitMayWaitForAPoll(t *testing.T) {
	own := pollResult{notices: true, committed: simulationStart.Add(time.Second)}
	at := polls(2*time.Second, []time.Duration{time.Second, time.Second + ms}, 2*noticeDelay, own)
	if i, _ := slices.BinarySearch(at, time.Second); len(at)-i > 7 {
		t.Errorf("polls at %v, want 7 at most", at[i:])
	}
}

func TestLatestNoticeKeepsItsTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		notices, start := make(chan struct{}), time.Now()
		times := arrivalTimes(notices)
		for range 2 {
			notices <- struct{}{}
			time.Sleep(ms)
		}
		close(notices)
		var got []time.Duration
		for at := range times {
			got = append(got, at.Sub(start))
		}
		if !slices.Equal(got, []time.Duration{ms}) {
			t.Errorf("notices at %v, want one at 1ms", got)
		}
	})
}

// TestStormIsLookedAtSeldom: under continuous writes there are 10 ms between two polls, no
// matter how long a poll takes.
func TestStormIsLookedAtSeldom(t *testing.T) {
	const begun, lasts = 1050 * ms, 2 * time.Second
	for _, step := range []time.Duration{ms / 100, ms / 10, 3 * ms, 9 * ms} {
		for _, takes := range []time.Duration{0, 5 * ms, 50 * ms} {
			at := polls(begun+lasts, every(step, begun, begun+lasts), takes, idle)
			i, _ := slices.BinarySearch(at, begun+40*ms) // polls are close together at first, for the first commit
			for _, gap := range gaps(at[i:]) {
				if rest := gap - takes; rest < activePollInterval || rest > activePollInterval+ms {
					t.Fatalf("a notice each %v, looks of %v: %v between two, want 10 ms", step, takes, rest)
				}
			}
		}
	}
}

// TestIdleIsLookedAtSeldom: polls come every 250 ms if the kernel reports writes, and every
// 10 ms if it does not or if there is work left.
func TestIdleIsLookedAtSeldom(t *testing.T) {
	for _, c := range []struct {
		name    string
		o       pollResult
		notices []time.Duration
		want    time.Duration
	}{
		{"the kernel tells", idle, nil, 250 * ms},
		{"it told of something, a while ago", idle, every(ms, 200*ms, 300*ms), 250 * ms},
		{"the kernel does not tell", pollResult{}, nil, 10 * ms},
		{"there is work left", pollResult{notices: true, pending: true}, nil, 10 * ms},
	} {
		at := polls(10*time.Second, c.notices, 0, c.o)
		i, _ := slices.BinarySearch(at, 2*time.Second)
		for _, gap := range gaps(at[i:]) {
			if gap != c.want {
				t.Fatalf("%s: looked at after %v, want %v", c.name, gap, c.want)
			}
		}
	}
}

// TestUnreadableIsLeftAlone: an unreadable database is polled every 250 ms, even if the
// poll itself or another program writes files beside it.
func TestUnreadableIsLeftAlone(t *testing.T) {
	for _, o := range []pollResult{{failed: true}, {failed: true, pending: true}, {failed: true, notices: true}} {
		at := polls(10*time.Second, nil, 0, o)
		for _, gap := range gaps(at) {
			if gap != 250*ms {
				t.Fatalf("%+v: looked at after %v", o, gap)
			}
		}
	}
}

// TestReadBudget: under constant changes the first reads follow each other at once, and in the long run
// they take a fifth of the time.
func TestReadBudget(t *testing.T) {
	b := readBudget()
	var reading time.Duration
	start := time.Now()
	for now := start; now.Sub(start) < 100*time.Second; now = now.Add(10 * ms) {
		if b.Allows(now) {
			b.Spend(now, now.Add(10*ms))
			reading += 10 * ms
		} else if reading < b.Burst {
			t.Fatalf("a pause after only %v of reads", reading)
		}
	}
	if reading -= b.Burst; reading < 19*time.Second || reading > 21*time.Second {
		t.Errorf("reads took %v of 100 s", reading)
	}
}
