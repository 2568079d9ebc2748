package harness

import (
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/edgeproxy/edgeproxy/api"
)

// word is a command or a condition in a scenario.
type word struct {
	usage            string
	minArgs, maxArgs int // number of arguments; maxArgs is -1 if there is no limit
	do               func(*Stage, []string) error
}

// vocabulary returns all words. Conditions are words, too: "within" repeats one
// until it holds, and "!" expects that it does not hold.
func vocabulary() map[string]word {
	power := func(to string) word {
		return word{"POP...", 1, -1, func(s *Stage, names []string) error {
			return s.eachPOP(names, func(name string, p *POP) error { return s.power(name, p, to) })
		}}
	}
	percent := func(set func(*Link, int)) word {
		return word{"PERCENT POP... from|to POP...", 4, -1, func(s *Stage, a []string) error {
			n, err := strconv.Atoi(a[0])
			if err != nil || n < 0 || n > 100 {
				return fmt.Errorf("%s percent: want 0 to 100", a[0])
			}
			return s.Links(a[1:], func(l *Link) { set(l, n) })
		}}
	}
	return map[string]word{
		"needs":    {"FAULT...; skips the scenario where it cannot be played", 1, -1, (*Stage).needs},
		"start":    {"N; POPs sa us eu ap af, until they are a mesh", 1, 1, (*Stage).start},
		"join":     {"", 0, 0, func(s *Stage, _ []string) error { s.addPOP(s.Substrate.add(s.Mesh)); return nil }},
		"backends": {"; the Rust edgeProxy's nine", 0, 0, (*Stage).startBackends},

		"backend": {"ID up|down", 2, 2, (*Stage).backend},

		"run": power("run"), "stop": power("stop"), "kill": power("kill"), "pause": power("pause"), "resume": power("resume"), "upgrade": power("upgrade"),
		"restart": {"POP...", 1, -1, func(s *Stage, names []string) error {
			return errors.Join(s.RunStep(append([]string{"stop"}, names...)), s.RunStep(append([]string{"run"}, names...)))
		}},
		"skew":      {"POP DURATION; its clock is wrong: at once where it was given one before its start, else from its next start on", 2, 2, (*Stage).skew},
		"fill-disk": {"POP", 1, 1, func(s *Stage, a []string) error { return s.disk(a[0], true) }},
		"free-disk": {"POP", 1, 1, func(s *Stage, a []string) error { return s.disk(a[0], false) }},

		"cut": {"POP... from|to POP...", 3, -1, func(s *Stage, a []string) error {
			return s.Links(a, func(l *Link) { l.Cut = true })
		}},
		"lose":  percent(func(l *Link, n int) { l.loss = n }),
		"twice": percent(func(l *Link, n int) { l.duplicated = n }),
		"early": percent(func(l *Link, n int) { l.reordered = n }),
		"delay": {"DURATION POP... from|to POP...", 4, -1, (*Stage).delay},
		"heal":  {"; all links are good again", 0, 0, func(s *Stage, _ []string) error { return s.Substrate.heal() }},

		"write":   {"POP ROW; a value of its own, remembered", 2, 2, (*Stage).write},
		"delete":  {"POP ROW; remembered", 2, 2, (*Stage).remove},
		"sql":     {"POP STATEMENT", 2, 2, func(s *Stage, a []string) error { _, err := s.query(a[0], a[1]); return err }},
		"writing": {"; from now on all POPs are written to", 0, 0, (*Stage).startWriting},
		"writes":  {"N; waits until so many more are acknowledged", 1, 1, (*Stage).waitWrites},
		"quiet":   {"; no more writes", 0, 0, func(s *Stage, _ []string) error { s.writers.stop(); s.writers = nil; return nil }},
		"serving": {"; from now on all POPs have clients", 0, 0, (*Stage).startClients},
		"served":  {"; no more, and none was refused by a POP to which nothing was done", 0, 0, (*Stage).stopClients},

		"ready": {"POP...", 1, -1, func(s *Stage, names []string) error {
			return s.eachPOP(names, func(_ string, p *POP) error { return p.CheckReady() })
		}},
		"equal":      {"; all POPs hold the same rows and print the same digest", 0, 0, func(s *Stage, _ []string) error { return CheckEqual(s.runningPOPs()...) }},
		"no-loss":    {"; each POP has what was acknowledged, and nothing else", 0, 0, (*Stage).checkNoLoss},
		"together":   {"; all POPs see each other and have streams", 0, 0, func(s *Stage, _ []string) error { return CheckMesh(s.runningPOPs()...) }},
		"latest":     {"ROW; all POPs have what was written to it last", 1, 1, (*Stage).checkLatest},
		"held":       {"POP|all N; so many rows wait in its quarantine", 2, 2, (*Stage).checkQuarantine},
		"never-held": {"; no POP has quarantined a row since its start", 0, 0, (*Stage).checkNeverQuarantined},
		"beside":     {"POP DURATION; its status says that its clock is so far from the mesh's, to half a second", 2, 2, (*Stage).checkClockOffset},
		"in-step":    {"; each POP has measured the clocks of its peers as its own, to half a second", 0, 0, (*Stage).checkPeerClocks},
		"wait":       {"DURATION; six times as long in the long tests", 1, 1, (*Stage).wait},
		"looking":    {"; from now on what POPs say of each other is noted", 0, 0, (*Stage).startVerdicts},
		"alive":      {"DURATION; no more, and no POP had another as not alive for longer", 1, 1, (*Stage).aliveWithin},
		"state":      {"POP|all BACKEND up|down|full|...", 3, 3, (*Stage).checkBackendState},
		"weight":     {"POP|all BACKEND N; it routes by that weight", 3, 3, (*Stage).checkWeight},
		"sees":       {"POP POP STATUS", 3, 3, (*Stage).checkMember},
		"has":        {"POP|all SELECT TEXT", 3, 3, (*Stage).checkQuery},
		"connect":    {"POP [from COUNTRY] [times N] gets BACKENDS|one", 3, -1, (*Stage).checkClient},
		"shares":     {"POP from COUNTRY N ID=WEIGHT...", 5, -1, (*Stage).checkShares},
		"direct":     {"; each backend answers by itself", 0, 0, (*Stage).checkDirect},
	}
}

// needs skips a scenario if the substrate cannot cause one of these faults, and
// says why.
func (s *Stage) needs(faults []string) error {
	for _, fault := range faults {
		if !slices.Contains([]string{"cut", "delay", "loss", "disk", "skew", "join", "upgrade"}, fault) {
			return fmt.Errorf("unknown fault %q", fault)
		}
		if why := s.Substrate.Refuses(fault); why != "" {
			s.T.Skipf("%s: %s", fault, why)
		}
	}
	return nil
}

func (s *Stage) start(args []string) error {
	n, err := strconv.Atoi(args[0])
	if err != nil || n < 1 || n > 5 {
		return fmt.Errorf("%s POPs: want 1 to 5", args[0])
	}
	s.Mesh = s.Substrate.Raise(n)
	for _, p := range s.Mesh.POPs {
		s.addPOP(p)
	}
	return nil
}

// addPOP adds a POP under the name of its region.
func (s *Stage) addPOP(p *POP) { s.POPs[p.Setting("EDGEPROXY_REGION")] = p }

func (s *Stage) startBackends([]string) (err error) {
	if s.backends, err = s.Substrate.backends(s.Mesh); err != nil {
		return err
	}
	return WaitFor(WaitTimeout, func() error {
		for _, p := range s.Mesh.POPs {
			if got, err := p.Query("SELECT count(*) FROM backends WHERE app='myapp'"); err != nil || strings.TrimSpace(got) != "9" {
				return fmt.Errorf("%s has %q backends: %v", p.Node, got, err)
			}
			// A POP may have rows that it does not route by yet.
			if st, err := GetJSON[api.Status](p, "status"); err != nil || st.Backends.Up < 9 {
				return fmt.Errorf("%s routes to %d backends: %v", p.Node, st.Backends.Up, err)
			}
		}
		return nil
	})
}

func (s *Stage) backend(args []string) error {
	if _, known := s.backends[args[0]]; !known || args[1] != "up" && args[1] != "down" {
		return fmt.Errorf("want up or down, and one of %s", strings.Join(SortedKeys(s.backends), ", "))
	}
	if args[1] == "down" {
		s.SetBackendDied(time.Now().Add(time.Hour))
		defer func() { s.SetBackendDied(time.Now()) }()
	}
	return s.Substrate.backend(args[0], args[1] == "up")
}

// power changes the state of a POP's process. It remembers which POPs cannot
// answer now, and which may have refused clients.
func (s *Stage) power(name string, p *POP, to string) error {
	if to == "pause" || to == "kill" || to == "stop" {
		s.down[name], s.mayHaveRefused[name] = true, true
	}
	if err := s.Substrate.power(p, to); err != nil {
		return err
	}
	if to == "run" || to == "resume" {
		delete(s.down, name)
	}
	return nil
}

func (s *Stage) skew(args []string) error {
	if why := s.Substrate.Refuses("skew"); why != "" {
		return errors.New(why)
	}
	if _, err := time.ParseDuration(args[1]); err != nil {
		return err
	}
	p, err := s.pop(args[0])
	if err != nil {
		return err
	}
	return p.skewClock(s.T, args[1])
}

func (s *Stage) disk(name string, full bool) error {
	p, err := s.pop(name)
	if err != nil {
		return err
	}
	if why := s.Substrate.Refuses("disk"); why != "" {
		return errors.New(why)
	}
	s.mayHaveRefused[name] = true
	return s.Substrate.disk(p, full)
}

// Links applies f to the links between two groups of POPs: "sa from us eu" in
// both directions, "sa to us" only to what sa sends.
func (s *Stage) Links(args []string, f func(*Link)) error {
	at := slices.IndexFunc(args, func(w string) bool { return w == "from" || w == "to" })
	if at < 1 || at == len(args)-1 {
		return errors.New("want POPs, from or to, and POPs")
	}
	return s.eachPOP(args[:at], func(left string, _ *POP) error {
		return s.eachPOP(args[at+1:], func(right string, _ *POP) error {
			if left == right {
				return nil
			}
			a, b := s.number(left), s.number(right)
			if err := s.Substrate.Change(a, b, f); err != nil || args[at] == "to" {
				return err
			}
			return s.Substrate.Change(b, a, f)
		})
	})
}

// wait lets time pass, in which something must not happen.
func (s *Stage) wait(args []string) error {
	d, err := time.ParseDuration(args[0])
	if err == nil {
		WaitUntil(s.T.Context(), time.Now().Add(d*time.Duration(Rounds(1, 6))))
	}
	return err
}

func (s *Stage) delay(args []string) error {
	d, err := time.ParseDuration(args[0])
	if err != nil {
		return err
	}
	return s.Links(args[1:], func(l *Link) { l.delay = d })
}
