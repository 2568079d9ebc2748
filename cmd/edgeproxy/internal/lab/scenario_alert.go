package lab

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/edgeproxy/edgeproxy/api"
)

const (
	alertName  = "team"
	alertAfter = 5 // seconds, the least that an alert takes
)

// chat is the receiver of the lab's alert. It prints each message.
type chat struct {
	scenario *scenario

	mu    sync.Mutex
	lines []string
}

func (c *chat) ServeHTTP(_ http.ResponseWriter, r *http.Request) {
	var m struct{ Text, POP string }
	if json.NewDecoder(r.Body).Decode(&m) != nil || c.scenario.testbed.network.isCut(m.POP) {
		panic(http.ErrAbortHandler)
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	for line := range strings.SplitSeq(m.Text, "\n") {
		c.lines = append(c.lines, line)
		c.scenario.say("chat> %s", line)
	}
}

// expect waits for a message with this line, and records the result.
func (c *chat) expect(ctx context.Context, line, invariant string) {
	took, err := waitUntil(ctx, 4*maxWait, func() bool {
		c.mu.Lock()
		defer c.mu.Unlock()
		return slices.Contains(c.lines, line)
	})
	if ctx.Err() == nil {
		c.scenario.record(invariant, err == nil, "waited %s, with --after %ds", took.Round(time.Second), alertAfter)
	}
}

// openChat starts a receiver, and adds its alert at a POP. end removes both.
func (s *scenario) openChat(ctx context.Context, at *pop) (_ *chat, end func(), err error) {
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return nil, nil, err
	}
	c, url := &chat{scenario: s}, "http://"+ln.Addr().String()
	s.say("%s$ edgeproxy alert add %s %s --app %s --after %ds", at.name, alertName, url, app, alertAfter)
	if _, err := at.node.Parts.Alerts.AddAlert(ctx, api.Alert{Name: alertName, URL: url, Apps: []string{app}, After: alertAfter}); err != nil {
		return nil, nil, errors.Join(err, ln.Close())
	}
	var serving sync.WaitGroup
	server := &http.Server{Handler: c, ReadTimeout: maxWait}
	serving.Go(func() { _ = server.Serve(ln) }) // returns at Close
	return c, func() {
		_ = at.node.Parts.Alerts.RemoveAlert(ctx, alertName) // it fails only while the lab ends
		server.Close()
		serving.Wait()
	}, nil
}

// killPOP takes a POP away from its clients and the other POPs, as if its machine had died. It checks that the team
// gets a message, brings the POP back, and checks the second message.
func (s *scenario) killPOP(ctx context.Context, p *pop) (string, error) {
	peers := slices.DeleteFunc(s.testbed.allPOPs(), func(other *pop) bool { return other == p || other.inMaintenance.Load() })
	if len(peers) == 0 || p.inMaintenance.Load() || s.partition != nil {
		return "", fmt.Errorf("%s and another POP must be in service, and no POP may be cut off", p.name)
	}
	team, end, err := s.openChat(ctx, peers[0])
	if err != nil {
		return "", err
	}
	defer end()
	p.inMaintenance.Store(true)
	defer p.inMaintenance.Store(false)
	s.testbed.network.cut(p.name)
	s.say("%s is dead to the world: no client, POP or chat hears from it", p.name)
	team.expect(ctx, "outage begins: POP "+p.name, "the team is told that "+p.name+" is dead")
	s.testbed.network.heal(p.name)
	s.say("%s is back", p.name)
	team.expect(ctx, "outage ends: POP "+p.name, "the team is told that "+p.name+" is back")
	return "kill " + p.name, nil
}
