package operator

import (
	"context"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

// TestSlowWatchers: watchers that do not read cost the POP little memory. One
// that reads again is told how many changes it missed, and gets the last state
// of every key. The number of watchers is limited.
func TestSlowWatchers(t *testing.T) {
	needs.Declare(t, needs.Time)
	const backends, slow, rounds = 1000, 40, 12
	p := harness.NewPOP(t, harness.NoHealthChecks, harness.LittleGarbage)
	p.Start(t)
	insertMany := fmt.Sprintf(`WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i+1 FROM n WHERE i<%d)
		INSERT INTO backends SELECT printf('b-%%06d', i), 'myapp', 'sa', '10.1.1.1', 80, 1, 1, 100, 0, 0 FROM n`, backends)
	p.SQL(t, insertMany)
	hasWeight := func(f *follower, weight int) func() bool {
		last := fmt.Sprintf("backend/b-%06d", backends) // they change in the order of ids
		return func() bool { return strings.Contains(string(f.states[last]), fmt.Sprintf(`"weight":%d,`, weight)) }
	}
	fast := newFollower(p, "backend")
	waitForEvents := func(weight int) { // or the POP could merge two rounds of changes
		ctx, cancel := context.WithTimeout(t.Context(), harness.WaitTimeout)
		defer cancel()
		if err := fast.follow(ctx, hasWeight(fast, weight)); err != nil {
			t.Fatal(err)
		}
	}
	waitForEvents(1)
	narrow := &http.Transport{DisableKeepAlives: true, ReadBufferSize: 1 << 10, DialContext: (&net.Dialer{Control: func(_, _ string, c syscall.RawConn) error {
		var err error
		_ = c.Control(func(fd uintptr) { err = syscall.SetsockoptInt(int(fd), syscall.SOL_SOCKET, syscall.SO_RCVBUF, 4<<10) })
		return err
	}}).DialContext}
	var bodies []io.ReadCloser
	for range slow {
		resp, err := (&http.Client{Transport: narrow}).Get("http://" + p.API + "/api/v1/watch?kind=backend&from=now")
		if err != nil {
			t.Fatal(err)
		}
		defer resp.Body.Close()
		bodies = append(bodies, resp.Body)
	}
	before := p.ResidentMemory(t)
	for i := range rounds {
		p.SQL(t, fmt.Sprintf("UPDATE backends SET weight=%d", i+2))
		waitForEvents(i + 2)
	}
	// If they were buffered, changes would take some 250 bytes each for every
	// watcher.
	if grown, whole := p.ResidentMemory(t)-before, backends*slow*rounds*250; grown > whole/2 && !harness.RaceDetector {
		t.Errorf("%d watchers that do not read cost %d KiB", slow, grown>>10)
	}
	f := newFollower(p, "backend")
	patience := time.AfterFunc(harness.WaitTimeout, func() { bodies[0].Close() })
	defer patience.Stop()
	if err := f.read(bodies[0], hasWeight(f, rounds+1)); err != nil {
		t.Fatalf("%v: it was told of %d changes that it missed and knows %d backends", err, f.lagged, len(f.weights()))
	}
	if sent := uint64(len(f.changeIDs)); f.lagged == 0 || sent+f.lagged != backends*rounds {
		t.Errorf("%d changes came and %d are told to be missed, of %d", sent, f.lagged, backends*rounds)
	}
	if got, want := f.weights(), tableWeights(t, p); !maps.Equal(got, want) {
		t.Errorf("it ends with other weights than the table: %v", got)
	}
	var full harness.HTTPResponse
	for range 100 {
		resp, err := newFollower(p, "").open(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		defer resp.Body.Close()
		if resp.StatusCode != 200 {
			body, _ := harness.ReadAll(resp.Body)
			full = harness.HTTPResponse{Code: resp.StatusCode, Body: body}
			break
		}
	}
	if full.Code != 503 || !strings.Contains(full.Body, "watchers") {
		t.Errorf("with 100 watchers more: %+v, want 503 and why", full)
	}
}
