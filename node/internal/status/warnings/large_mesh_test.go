package warnings

import (
	"strconv"
	"strings"
	"testing"

	"github.com/edgeproxy/edgeproxy/gossip/protocol"
	"github.com/edgeproxy/edgeproxy/node/internal/replication"
)

func TestLimitsOfALargeMeshWithAnOlderPOP(t *testing.T) {
	limited := func(p *fakePOP) { p.addBackend("db-1", "db", "hard_limit", int64(30)) }
	atPOP := func(p *fakePOP) {
		p.addBackend("db-2", "db", "hard_limit", int64(30))
		p.rows.Pops = append(p.rows.Pops, row("backend_pops", "id", "db-2", "pop", "eu"))
	}
	http := func(p *fakePOP) { p.addService("db", ":80", "http", "1.1") }
	rate := func(p *fakePOP) {
		p.addService("web", ":81", "http", "1.1", "restrict_routes", "/login rate_limit=5/1m")
	}
	small := func(p *fakePOP) { p.facts.Size.POPs-- }
	strict := func(p *fakePOP) { p.facts.StrictLimits = true }
	dead := func(p *fakePOP) { p.third.Alive, p.third.Failed = false, true }
	upgraded := func(p *fakePOP) { p.third.Tags[protocol.Tag] = strconv.Itoa(protocol.Current) }
	type steps = []func(*fakePOP)
	for name, c := range map[string]struct {
		steps     steps
		want, not string // in the text; there is no warning if want is empty
	}{
		"no limit":              {steps{func(p *fakePOP) { p.addBackend("db-1", "db") }}, "", ""},
		"removed backend":       {steps{func(p *fakePOP) { p.addBackend("db-1", "db", "hard_limit", int64(30), "deleted", int64(1)) }}, "", ""},
		"small mesh":            {steps{limited, rate, small}, "", ""},
		"strict":                {steps{limited, strict}, "", ""},
		"TCP at its POP":        {steps{atPOP}, "", ""},
		"all are upgraded":      {steps{limited, rate, upgraded}, "", ""},
		"the older POP is dead": {steps{limited, rate, dead}, "", ""},
		"TCP without a POP":     {steps{limited, atPOP}, "limit of db, because the mesh has 3 POPs", "rate limits"},
		"HTTP at its POP":       {steps{atPOP, http}, "upgrade za", "rate limits"},
		"rate limit":            {steps{rate, strict}, "rate limits of web", "hard limit"},
	} {
		us, _ := twoPOPs()
		us.facts.Size = replication.Size{POPs: 3, FanoutLimit: 2}
		us.third.Tags[protocol.Tag] = "5" // 1.1
		for _, step := range c.steps {
			step(us)
		}
		var got string
		for _, w := range us.list() {
			if w.Help == "limit-not-mesh-wide" {
				got += w.Text
			}
		}
		if (got == "") != (c.want == "") || !strings.Contains(got, c.want) || got != "" && strings.Contains(got, c.not) {
			t.Errorf("%s: got %q, want %q without %q", name, got, c.want, c.not)
		}
	}
}
