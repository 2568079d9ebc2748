package harness

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"testing"

	"github.com/edgeproxy/edgeproxy/api"
)

// CheckConnections returns nil if the POP reports n connections to the backend.
func (p *POP) CheckConnections(id string, n int64) error {
	a, err := p.Request("GET", "/api/v1/backends/"+id, "")
	if err != nil {
		return err
	}
	if want := fmt.Sprintf(`"connections":%d,`, n); !strings.Contains(a.Body, want) {
		return fmt.Errorf("%s, want %s", a.Body, want)
	}
	return nil
}

// CheckPOPState returns nil if p says that another POP is in this state, and that POP's own /ready agrees.
func (p *POP) CheckPOPState(of *POP, state string) error {
	all, err := GetJSON[[]api.POPInfo](p, "pops")
	if err != nil {
		return err
	}
	err = fmt.Errorf("%s does not know %s", p.Node, of.Node)
	for _, x := range all {
		if x.Node == of.Node {
			if err = nil; x.State != state {
				err = fmt.Errorf("%s says that %s is %s, want %s", p.Node, of.Node, x.State, state)
			}
		}
	}
	a, rerr := of.Request(http.MethodGet, "/ready", "")
	if rerr == nil && (a.Code == http.StatusOK) != (state == "ready") {
		rerr = fmt.Errorf("/ready of %s answers %d %s", of.Node, a.Code, a.Body)
	}
	return errors.Join(err, rerr)
}

// BackendInfo returns a backend as the POP's API describes it.
func (p *POP) BackendInfo(id string) (b api.Backend, err error) {
	a, err := p.Request("GET", "/api/v1/backends/"+id, "")
	if err != nil {
		return b, err
	}
	if a.Code != http.StatusOK {
		return b, fmt.Errorf("%d %s", a.Code, a.Body)
	}
	return b, json.Unmarshal([]byte(a.Body), &b)
}

// CheckVerdicts returns nil if p has the results of exactly by POPs that check the
// backend, and all of them are up.
func (p *POP) CheckVerdicts(id string, up bool, by int) error {
	b, err := p.BackendInfo(id)
	if err != nil {
		return err
	}
	if len(b.Checks) != by || slices.ContainsFunc(b.Checks, func(v api.Verdict) bool { return v.Up != up }) {
		return fmt.Errorf("%s at %s: %+v, want %d to say up=%v", id, p.Node, b.Checks, by, up)
	}
	return nil
}

// LatestChange returns the latest change that this POP knows.
func (p *POP) LatestChange(t testing.TB) (c api.Change) {
	t.Helper()
	code, out, errs := p.Run(t, "history", "--limit", "1", "--json")
	var all []api.Change
	if err := json.Unmarshal([]byte(out), &all); code != 0 || err != nil {
		t.Fatalf("history: %d %s %s", code, out, errs)
	}
	if len(all) > 0 {
		c = all[0]
	}
	return c
}

// CheckState returns nil if the POP reports this state for the backend.
func (p *POP) CheckState(id, state string) error {
	a, err := p.Request("GET", "/api/v1/backends/"+id, "")
	if err != nil {
		return err
	}
	if want := fmt.Sprintf(`"state":%q`, state); !strings.Contains(a.Body, want) {
		return fmt.Errorf("%s, want %s", a.Body, want)
	}
	return nil
}

func (p *POP) QueryByAPI(sql string) (HTTPResponse, error) {
	return p.Request("GET", "/api/v1/query?sql="+url.QueryEscape(sql), "")
}

// FaultsAt returns the POPs that cannot listen at an address, as far as p knows.
func (p *POP) FaultsAt(addr string) (pops []string, err error) {
	st, err := GetJSON[api.Status](p, "status")
	for _, f := range st.Faults {
		if f.Listen == addr {
			pops = append(pops, f.POP)
		}
	}
	slices.Sort(pops)
	return pops, err
}

// CheckAlone returns an error unless the POP sees no member but itself.
func (p *POP) CheckAlone() error {
	members, err := GetJSON[[]api.Member](p, "members")
	if err == nil && len(members) != 1 {
		err = fmt.Errorf("%s sees %d members", p.Node, len(members))
	}
	return err
}

// CheckQuery returns an error unless a query of the POP's database has this result.
func (p *POP) CheckQuery(t testing.TB, query, want string) error {
	t.Helper()
	if got := strings.TrimSpace(p.SQL(t, query)); got != want {
		return fmt.Errorf("%s: %q, want %q", query, got, want)
	}
	return nil
}

// CheckNoTombstones returns an error if the POP still has tombstones.
func (p *POP) CheckNoTombstones() error {
	st, err := GetJSON[api.Status](p, "status")
	if err == nil && st.Records.Tombstones > 0 {
		err = fmt.Errorf("%s remembers %d deletes", p.Node, st.Records.Tombstones)
	}
	return err
}
