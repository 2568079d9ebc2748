package acme

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/crdt"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

// longNames returns host names of 200 characters.
func longNames(n int) (names []string) {
	for i := range n {
		names = append(names, fmt.Sprintf("n%04d.%sexample.com", i, strings.Repeat(strings.Repeat("x", 60)+".", 3)))
	}
	return names
}

func TestChallengesOfARenewalFitIntoTheRow(t *testing.T) {
	needs.Slow(t)
	t.Parallel()
	m, authority := servingMesh(t, longNames(44)...)
	m.add("d", authority.directory) // its account has proved no name
	m.alive = []string{"d"}
	batches := 0
	m.pops["d"].sleep = func(context.Context, time.Duration) bool {
		batches++
		if size := len(fmt.Sprint(m.row().Columns())); size > crdt.MaxRecord {
			t.Errorf("the row has %d bytes", size)
		}
		return true
	}
	m.setRenewalTime(m.now)
	m.after(time.Second)
	authority.wantIssued(t, 2)
	if batches != 2 || m.row().Problem != "" {
		t.Errorf("%d batches, problem %q", batches, m.row().Problem)
	}
}

func TestChainThatFillsTheRowIsReportedAndStillRenewed(t *testing.T) {
	needs.Slow(t)
	t.Parallel()
	m, authority := servingMesh(t, longNames(70)...)
	m.after(time.Hour)
	authority.wantIssued(t, 1)
	if problem := m.row().Problem; problem != errRowFull.Error() {
		t.Errorf("problem: %q", problem)
	}
	m.setRenewalTime(m.now)
	m.after(time.Hour)
	authority.wantIssued(t, 2)
}
