package harness

import (
	"encoding/json"
	"fmt"
	"net/http"
	"os"
	"regexp"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/api"
)

// The barrier makes a helper that writes wait until the POPs of its Mesh serve by the write. It asks by
// POST /api/v1/confirm. It never fails a test, and does not wait
//
//   - for a POP that has ended, is frozen, is not listed as alive, or names a fault such as a full disk,
//   - while the test has cut a link or has set firewall rules.

const (
	firstConfirmWait = 50 * time.Millisecond // doubles; an absent POP delays each request by this time
	lastConfirmWait  = 8 * time.Second
)

var (
	writingCommand = regexp.MustCompile(`^(apply|undo|restore|(backend|service|route|client|token|pop|dns record|wg peer) (add|set|remove|enable|disable|drain|allow|deny|revoke))\b`)
	writingSQL     = regexp.MustCompile(`(?i)\b(INSERT|UPDATE|DELETE|REPLACE)\s`)
	passingReason  = regexp.MustCompile(`does not answer|has not stored|has not confirmed`)
)

// filteredNamespaces has the names of the network namespaces in which a test has set firewall rules.
var filteredNamespaces sync.Map

// noBarrier is Mesh.NoBarrier for a whole package.
var noBarrier bool

// MainWithoutBarrier is Main for a package that tests how writes spread. The barrier would help them along.
func MainWithoutBarrier(m *testing.M) {
	noBarrier = true
	Main(m)
}

func (p *POP) hasBarrier() bool { return !noBarrier && p.mesh != nil && !p.mesh.NoBarrier }

// afterWrite is the barrier for a write by the API, which p itself serves by already.
func (p *POP) afterWrite() {
	if p.hasBarrier() {
		p.awaitConfirmations(p.mesh.POPs)
	}
}

// afterCommand is the barrier for a command. A command with --wait must do its own waiting.
func (p *POP) afterCommand(args []string) {
	if line := strings.Join(args, " "); writingCommand.MatchString(line) && !strings.Contains(line, "--wait") {
		p.afterWrite()
	}
}

// afterSQL is the barrier for statements of sqlite3.
func (p *POP) afterSQL(statements string) {
	if p.hasBarrier() && writingSQL.MatchString(statements) {
		p.awaitRouters(p.mesh.POPs)
	}
}

// awaitRouters waits until p and these POPs serve by the rows of p. Only another POP can ask p.
func (p *POP) awaitRouters(pops []*POP) {
	if confirmed := p.awaitConfirmations(pops); len(confirmed) > 0 {
		confirmed[0].awaitConfirmations([]*POP{p})
	}
}

// awaitConfirmations waits until the others of these POPs serve by the rows of p, and returns those that do.
func (p *POP) awaitConfirmations(pops []*POP) (confirmed []*POP) {
	for wait := firstConfirmWait; wait <= lastConfirmWait; wait *= 2 {
		peers := p.reachablePeers(pops)
		if len(peers) == 0 {
			return nil
		}
		reasons, ok := p.confirm(wait)
		if !ok {
			return nil
		}
		if !slices.ContainsFunc(peers, func(q *POP) bool { return passingReason.MatchString(reasons[q.popFile().Node]) }) {
			return slices.DeleteFunc(peers, func(q *POP) bool { return reasons[q.popFile().Node] != "" })
		}
	}
	fmt.Fprintf(os.Stderr, "harness: the barrier has given up at the POP in %s; set Mesh.NoBarrier if the test causes that\n", p.Dir)
	return nil
}

// confirm returns the reasons of the POPs that have not confirmed, by name. It returns false if p refuses the request.
func (p *POP) confirm(wait time.Duration) (reasons map[string]string, ok bool) {
	response, err := p.Request("POST", "/api/v1/confirm", fmt.Sprintf(`{"wait_ms":%d}`, wait.Milliseconds()))
	var result api.Confirmed
	if err != nil || response.Code != http.StatusOK || json.Unmarshal([]byte(response.Body), &result) != nil {
		return nil, false
	}
	reasons = map[string]string{}
	for _, pending := range result.Pending {
		reasons[pending.POP] = pending.Reason
	}
	return reasons, true
}

// reachablePeers returns those of the POPs from which p can expect a confirmation.
func (p *POP) reachablePeers(pops []*POP) []*POP {
	peers := slices.DeleteFunc(slices.Clone(pops), func(q *POP) bool { return q == p || !q.isRunning() })
	if len(peers) == 0 || !p.isRunning() || p.hasPrivateAPI() || p.mayBeCutOff() || slices.ContainsFunc(peers, (*POP).mayBeCutOff) {
		return nil
	}
	members, _ := GetJSON[[]api.Member](p, "members") // none after an error
	return slices.DeleteFunc(peers, func(q *POP) bool {
		return !slices.ContainsFunc(members, func(m api.Member) bool { return m.Name == q.popFile().Node && m.Status == "alive" })
	})
}

func (p *POP) popFile() api.PopFile {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.PopFile
}

// isRunning reports whether the POP is a process of the tests that has neither ended nor been frozen.
func (p *POP) isRunning() bool {
	pid := p.popFile().PID
	if pid == 0 || p.container != "" || syscall.Kill(pid, 0) != nil {
		return false
	}
	stat, _ := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid)) // only Linux has it
	return !strings.Contains(string(stat), ") T ") && !strings.Contains(string(stat), ") Z ")
}

// hasPrivateAPI reports whether the address of the API means something else outside the POP's network namespace.
func (p *POP) hasPrivateAPI() bool {
	return p.Netns != "" && strings.HasPrefix(ReachableAddr(p.APIAddr()), "127.")
}

func (p *POP) mayBeCutOff() bool {
	_, filtered := filteredNamespaces.Load(p.Netns)
	return filtered || p.links != nil && p.links.hasCut()
}
