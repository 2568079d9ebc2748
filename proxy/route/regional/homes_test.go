package regional_test

import (
	"slices"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/geo"
	"github.com/edgeproxy/edgeproxy/proxy/route/regional"
	"pgregory.net/rapid"
)

const (
	trip = 150 * time.Millisecond
	page = 50 * time.Millisecond
	job  = time.Second
)

var t0 = time.Unix(1e9, 0)

// region returns the load of a home with four slots, which has had so many requests for a while.
func region(name geo.Region, hold time.Duration, requests int64) regional.Load {
	return regional.Load{Region: name, IsHome: true, Slots: 4, Hold: hold, Busy: min(requests, 4), Waiting: max(requests-4, 0), Mean: float64(requests)}
}

// directory returns that of a POP with the first load. Each other one is that of a POP with the name of its region.
func directory(own regional.Load, others ...regional.Load) *regional.Directory {
	d := new(regional.Directory)
	d.SetOwn(map[string]regional.Load{"web": own})
	for _, l := range others {
		d.Learn(string(l.Region), t0, map[string]regional.Load{"web": l})
	}
	return d
}

// pick returns the guest of a request that has found its own region full, or nil if it stays.
func pick(d *regional.Directory, r regional.Request, unused int64, now time.Time) *regional.Guest {
	r.Left = time.Minute
	r.Stay(d.Own("web", r.Ahead, now), unused)
	for _, far := range []geo.Region{"us", "ap"} {
		if outlook, ok := d.Outlook("web", far, trip, now); ok {
			r.Consider(outlook)
		}
	}
	if !r.Leaves() {
		return nil
	}
	return d.Send(&r, now)
}

func homeOf(g *regional.Guest) string {
	if g == nil {
		return ""
	}
	return g.Home
}

func TestRequestLeavesIfThatIsSooner(t *testing.T) {
	noHome := region("us", job, 0)
	noHome.IsHome = false
	for name, c := range map[string]struct {
		own, us, ap regional.Load
		request     regional.Request
		unused      int64
		age         time.Duration
		want        string
	}{
		"a job":                        {own: region("eu", job, 4), us: region("us", job, 3), want: "us"},
		"to the emptier region":        {own: region("eu", job, 4), us: region("us", job, 3), ap: region("ap", job, 1), want: "ap"},
		"not into an equal queue":      {own: region("eu", job, 6), us: region("us", job, 6), request: regional.Request{Ahead: 2}},
		"into a much shorter queue":    {own: region("eu", job, 20), us: region("us", job, 6), request: regional.Request{Ahead: 16}, want: "us"},
		"a page at the head":           {own: region("eu", page, 4), us: region("us", page, 0)},
		"a page at the end of a queue": {own: region("eu", page, 9), us: region("us", page, 0), request: regional.Request{Ahead: 5}, want: "us"},
		"a page whose region hangs":    {own: region("eu", page, 4), us: region("us", page, 0), request: regional.Request{Waited: time.Second}, want: "us"},
		"beside an unused slot":        {own: region("eu", job, 3), us: region("us", job, 0), unused: 1},
		"which does not come":          {own: region("eu", job, 3), us: region("us", job, 0), unused: 1, request: regional.Request{Waited: 200 * time.Millisecond}, want: "us"},
		"without own backends":         {own: regional.Load{Region: "eu"}, us: region("us", job, 30), want: "us"},
		"not to a POP that is no home": {own: region("eu", job, 9), us: noHome},
		"not to a silent home":         {own: region("eu", job, 9), us: region("us", job, 0), age: 2 * time.Second},
	} {
		if got := homeOf(pick(directory(c.own, c.us, c.ap), c.request, c.unused, t0.Add(c.age))); got != c.want {
			t.Errorf("%s: it leaves for %q, want %q", name, got, c.want)
		}
	}
}

// No report can tell of these guests in time, so the POP has to count them itself.
func TestBurstIsSpreadOverAllRegions(t *testing.T) {
	for _, hold := range []time.Duration{page, job} {
		d, got := directory(region("eu", hold, 0), region("us", hold, 0), region("ap", hold, 0)), map[string]int{}
		for range 300 {
			got[homeOf(pick(d, regional.Request{Ahead: got[""]}, 0, t0))]++
		}
		if min(got[""], got["us"], got["ap"]) < 90 {
			t.Errorf("requests of %v went to %v", hold, got)
		}
	}
}

func TestReportReplacesTheGuestsThatItHasSeen(t *testing.T) {
	d := directory(region("eu", job, 4), region("us", job, 3))
	waitAt := func(after time.Duration) time.Duration {
		var r regional.Request
		outlook, _ := d.Outlook("web", "us", trip, t0.Add(after))
		r.Consider(outlook)
		_, wait := r.Preview()
		return wait
	}
	if pick(d, regional.Request{}, 0, t0) == nil || waitAt(0) != job/4 {
		t.Fatalf("after a job has left for the last free slot, the next one expects to wait for %v", waitAt(0))
	}
	if d.Learn("us", t0.Add(trip/4), map[string]regional.Load{"web": region("us", job, 3)}); waitAt(trip) < job/5 {
		t.Error("a report from before the guest's arrival has freed its slot")
	}
	if d.Learn("us", t0.Add(trip), map[string]regional.Load{"web": region("us", job, 3)}); waitAt(2*trip) != 0 {
		t.Error("the guest still counts after a later report")
	}
}

func TestNoGuestFollowsAnUnansweredOne(t *testing.T) {
	d := directory(regional.Load{Region: "eu"}, region("us", job, 0))
	isOpen := func(after time.Duration) bool {
		d.Learn("us", t0.Add(after), map[string]regional.Load{"web": region("us", job, 0)}) // reports take another connection
		_, ok := d.Outlook("web", "us", trip, t0.Add(after))
		return ok
	}
	g := pick(d, regional.Request{}, 0, t0)
	g.Depart(t0)
	if !isOpen(2*trip-1) || isOpen(2*trip) {
		t.Error("the way does not close after two round trips")
	}
	if g.Arrived(); !isOpen(3 * trip) {
		t.Error("a late acknowledgement does not open it")
	}
	if g.Lost(t0.Add(time.Second)); isOpen(10*time.Second) || !isOpen(11*time.Second) {
		t.Error("a lost guest does not close it for 10 s")
	}
}

func TestLoadSurvivesItsNote(t *testing.T) {
	want := regional.Load{Region: "us-sjc", IsHome: true, Sends: true, Slots: 8, Hold: 740 * time.Millisecond, Foreign: 1, Busy: 7, Waiting: 12, Mean: 9.5}
	for _, text := range []string{want.String(), want.String() + " of a later version"} {
		if got, ok := regional.ParseLoad(text); !ok || got != want {
			t.Errorf("%q means %+v, %v", text, got, ok)
		}
	}
	for _, text := range []string{"", "eu", "eu true true 0 1 0 0 0 0", "eu true true 4 1 0 -1 0 0", "eu true true 4 1 0 0 0 NaN", "eu true true 4 9999999999 0 0 0 0"} {
		if _, ok := regional.ParseLoad(text); ok {
			t.Errorf("%q is accepted", text)
		}
	}
}

func TestRoleChangesOnlyWhenAllKnowOfIt(t *testing.T) {
	var home, far regional.Role
	home.Renew(true, false, t0)
	far.Renew(false, true, t0)
	if !far.Abstains(t0) || home.Inherits(t0.Add(time.Second)) || !home.Inherits(t0.Add(2*time.Second)) {
		t.Error("want the far POP to abstain at once, and the home to inherit after 2 s")
	}
	end := t0.Add(time.Minute)
	far.Renew(false, true, end)
	home.Renew(false, false, end)
	if far.Renew(false, false, end.Add(time.Second)); home.Inherits(end) || !far.Abstains(end.Add(time.Second)) {
		t.Error("want the home to stop at once, and the far POP to go on")
	}
	if far.Renew(false, false, end.Add(2*time.Second)); far != (regional.Role{}) {
		t.Errorf("the role remains as %+v", far)
	}
}

// Each home may know of other abstainers. The shares are those of package route: the lowest ranks get the remainder.
func TestHomesInheritNoShareTwice(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		count := rapid.IntRange(2, 70).Draw(t, "POPs")
		free := rapid.Int64Range(0, 200).Draw(t, "free")
		homeRanks := slices.Sorted(slices.Values(rapid.SliceOfNDistinct(rapid.IntRange(0, count-1), 1, 2, rapid.ID).Draw(t, "homes")))
		knowsAll := rapid.Bool().Draw(t, "knows all")
		var inherited, ofOthers int64
		var taken regional.Inheritance
		for i, home := range homeRanks {
			var known []int
			for rank := range min(count, 64) {
				if slices.Contains(homeRanks, rank) {
					continue
				}
				if knowsAll || rapid.Bool().Draw(t, "known") {
					known = append(known, rank)
				}
				if i == 0 {
					ofOthers += (free + int64(count-1-rank)) / int64(count)
				}
			}
			ranks := regional.Inherit(home, homeRanks, known)
			if ranks&taken != 0 {
				t.Fatalf("the ranks %b go to two homes", ranks&taken)
			}
			taken, inherited = taken|ranks, inherited+ranks.Share(free, int64(count))
		}
		if inherited > ofOthers || knowsAll && inherited != ofOthers {
			t.Fatalf("the homes inherit %d of %d slots", inherited, ofOthers)
		}
	})
}
