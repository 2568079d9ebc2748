package wake_test

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/mesh/wake"
)

var start = time.Unix(1_800_000_000, 0)

// moment is one call of Advance, with what precedes it and what must follow.
type moment struct {
	after    time.Duration // the moment before
	told     wake.Step
	exit     string // "0", or the error with which the awaited command has ended; "": no news
	stopEnds bool   // a stop command that was left running has ended
	check    wake.Check
	action   wake.Action
	row      string // the start of Failing, or "awake"
}

const (
	second = time.Second
	awake  = "awake"
)

var (
	comesUp  = moment{check: wake.Passes, row: awake}
	leaves   = moment{told: wake.Sleep, check: wake.Passes, row: mesh.Asleep}
	runsStop = moment{told: wake.Stop, check: wake.Passes, action: wake.RunStop, row: mesh.Asleep}
	starts   = moment{told: wake.Start, check: wake.Closed, action: wake.RunStart, row: mesh.Starting}
)

func TestSleeper(t *testing.T) {
	for name, c := range map[string]struct {
		moments []moment
		asks    wake.Question // in the end
	}{
		"a start needs the exit and the check": {[]moment{starts, {check: wake.Passes, row: mesh.Starting},
			{exit: "0", check: wake.Fails, row: mesh.Starting}, comesUp}, wake.MaySleep},
		"a start command may wait for almost the whole queue timeout": {[]moment{starts, {after: 54 * second, check: wake.Passes, row: mesh.Starting},
			{exit: "0", check: wake.Passes, row: awake}}, wake.MaySleep},
		"only the first start in the foreground takes that long": {[]moment{starts, {after: 56 * second, check: wake.Passes, action: wake.WarnOfCommand, row: awake},
			leaves, runsStop, {exit: "0", check: wake.Closed, row: mesh.Asleep}, starts, {check: wake.Passes, row: mesh.Starting},
			{after: 21 * second, check: wake.Passes, action: wake.WarnOfCommand, row: awake}}, wake.MaySleep},
		"a start during a stop is repeated once": {[]moment{comesUp, leaves, runsStop, {check: wake.Closed, row: mesh.Asleep},
			{after: 21 * second, check: wake.Closed, action: wake.WarnOfCommand, row: mesh.Asleep}, starts, {exit: "0", check: wake.Closed, row: mesh.Starting},
			{stopEnds: true, check: wake.Closed, action: wake.RunStart, row: mesh.Starting}, {exit: "0", check: wake.Closed, row: mesh.Starting}}, wake.Busy},
		"a failed start may come up all the same": {[]moment{starts, {exit: "exit status 1", check: wake.Closed, row: "start failed (exit status 1)"},
			comesUp}, wake.MaySleep},
		"a failed start is stopped in two steps, and stays on record": {[]moment{starts, {exit: "exit status 1", check: wake.Closed, row: mesh.StartFailed},
			{after: 5 * second, check: wake.Closed, row: "asleep: start failed"},
			{told: wake.Stop, check: wake.Closed, action: wake.RunStop, row: mesh.Asleep},
			{exit: "exit status 5", check: wake.Closed, action: wake.KillBoth, row: "asleep: start failed (exit status 1)"}}, wake.MustStart},
		"a slow start gets the idle time": {[]moment{starts, {after: 61 * second, exit: "0", check: wake.Closed, row: "start failed (not up after 60 s)"},
			{after: 299 * second, check: wake.Fails, row: mesh.StartFailed}, {after: second, check: wake.Fails, row: mesh.Asleep}}, wake.MayReset},
		"a waiting client cancels the sleep without a command": {[]moment{comesUp, leaves, {told: wake.Start, check: wake.Passes, row: awake}}, wake.MaySleep},
		"a stop that ends early waits for the check": {[]moment{comesUp, leaves, runsStop, {after: 8 * second, exit: "0", check: wake.Passes, row: mesh.Asleep},
			{check: wake.Closed, row: mesh.Asleep}}, wake.MustStart},
		"a stop that refuses keeps it awake": {[]moment{comesUp, leaves, runsStop,
			{exit: "exit status 1", check: wake.Passes, row: awake}}, wake.MaySleep},
		"a stop that hangs before its work is killed, and tried again": {[]moment{comesUp, leaves, runsStop, {after: 39 * second, check: wake.Passes, row: mesh.Asleep},
			{after: 2 * second, check: wake.Passes, action: wake.KillStop, row: mesh.Asleep}, {after: 299 * second, check: wake.Passes, row: mesh.Asleep},
			{after: second, check: wake.Passes, action: wake.RunStop, row: mesh.Asleep}}, wake.Busy},
		"a frozen backend is stopped once, and needs its start command": {[]moment{comesUp, leaves, runsStop,
			{after: 41 * second, exit: "0", check: wake.Passes, action: wake.WarnOfOpenPort, row: mesh.Asleep}, {check: wake.Silent, row: mesh.Asleep},
			{after: time.Hour, check: wake.Passes, row: mesh.Asleep}}, wake.MustStart},
		"a machine that suspends itself sleeps": {[]moment{comesUp, {check: wake.Unreachable, row: mesh.Asleep}}, wake.MustStart},
		"a stop that hangs after its work is left": {[]moment{comesUp, leaves, runsStop, {check: wake.Closed, row: mesh.Asleep},
			{after: 21 * second, check: wake.Closed, action: wake.WarnOfCommand, row: mesh.Asleep}}, wake.MustStart},
		"a machine that is off sleeps": {[]moment{comesUp, leaves, runsStop, {exit: "0", check: wake.Silent, row: mesh.Asleep},
			{after: time.Hour, check: wake.Silent, row: mesh.Asleep}}, wake.MustStart},
		"a busy backend is awake":           {[]moment{comesUp, {check: wake.Silent, row: awake}, {check: wake.Fails, row: awake}}, wake.MaySleep},
		"a broken backend does not sleep":   {[]moment{{check: wake.Closed, row: mesh.Asleep}, {check: wake.Fails, row: awake}}, wake.MaySleep},
		"a crash may be a restart":          {[]moment{comesUp, {check: wake.Closed, row: mesh.Asleep}, {after: 299 * second, check: wake.Closed, row: mesh.Asleep}}, wake.MustStart},
		"a crash is stopped after the time": {[]moment{comesUp, {check: wake.Closed, row: mesh.Asleep}, {after: 300 * second, check: wake.Closed, row: mesh.Asleep}}, wake.MayReset},
	} {
		t.Run(name, func(t *testing.T) {
			s, now := wake.NewSleeper(5*time.Minute), start
			for i, m := range c.moments {
				now = now.Add(m.after)
				m.tell(s)
				action := s.Advance(m.check, now)
				row := s.Failing()
				if row == "" {
					row = awake
				}
				if action != m.action || !strings.HasPrefix(row, m.row) {
					t.Fatalf("moment %d: action %d and row %q, want %d and %q", i, action, row, m.action, m.row)
				}
			}
			if s.Question() != c.asks {
				t.Errorf("asks %q, want %q", s.Question(), c.asks)
			}
		})
	}
}

func (m moment) tell(s *wake.Sleeper) {
	if m.told != "" {
		s.Told(m.told, time.Minute)
	}
	ended := s.StartEnded
	if s.IsStopping() {
		ended = s.StopEnded
	}
	switch {
	case m.stopEnds:
		s.StopEnded(nil)
	case m.exit == "0":
		ended(nil)
	case m.exit != "":
		ended(errors.New(m.exit))
	}
}

func TestFailedStopIsOnRecordUntilOneSucceeds(t *testing.T) {
	for want, err := range map[string]error{"stop failed (exit status 1): no such unit": errors.New("exit status 1"), "": wake.ErrNotNow} {
		s := wake.NewSleeper(time.Minute)
		stop := func(err error, after wake.Check) string {
			for _, m := range []moment{comesUp, leaves, runsStop} {
				m.tell(s)
				s.Advance(m.check, start)
			}
			s.SetOutput("", "no such unit\n")
			s.StopEnded(err)
			s.Advance(after, start)
			return s.StopFailure()
		}
		if got := stop(err, wake.Passes); got != want || !s.IsAwake() {
			t.Errorf("after %v: the failure is %q and the state %q, want %q and awake", err, got, s.Failing(), want)
		}
		if got := stop(nil, wake.Closed); got != "" {
			t.Errorf("after a stop that has succeeded, the failure is %q", got)
		}
	}
}

func TestFailedStartKeepsTheEndOfItsOutput(t *testing.T) {
	s := wake.NewSleeper(time.Minute)
	s.Told(wake.Start, 0)
	s.Advance(wake.Closed, start)
	s.SetOutput(strings.Repeat("loading weights\n", 60)+"CUDA: out of memory\n", "")
	s.StartEnded(errors.New("exit status 3"))
	s.Advance(wake.Closed, start)
	s.Advance(wake.Closed, start.Add(time.Minute))
	b := mesh.Backend{Healthy: true, Registration: &mesh.Registration{Failing: s.Failing()}}
	got := b.StartFailure()
	if !b.MayWake() || len(s.Failing()) > mesh.MaxFailing || !strings.HasPrefix(got, "start failed (exit status 3): ") || !strings.HasSuffix(got, "CUDA: out of memory") {
		t.Errorf("the row says %q, and its failure is %q", s.Failing(), got)
	}
}
