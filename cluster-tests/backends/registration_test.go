package backends

import (
	"encoding/json"
	"fmt"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

const allBackendIDs = "SELECT id FROM backends UNION ALL SELECT id FROM registrations UNION ALL SELECT id FROM backend_options"

// TestRegistration: all POPs route to a backend that registers on one of them. Heartbeats can go to
// any POP. Without them all POPs stop routing to the backend, and later delete it.
func TestRegistration(t *testing.T) {
	needs.Declare(t, needs.Time)
	m := harness.NewMesh(t, 3, append(harness.TrustProxyHeaders, harness.LongTTL, harness.AllowLoopback)...)
	static := harness.StartBackend(t, "static-1", "ap")
	m.POPs[0].SQL(t, harness.InsertSQL(static.Row()))
	b := harness.StartBackend(t, "sa-1", "sa")
	began := time.Now()
	m.POPs[0].Register(t, b, `,"country":"br","weight":3,"soft_limit":7,"hard_limit":9`)
	harness.WaitForStateOnAll(t, harness.WaitTimeout, m.POPs, "sa-1", "up")
	t.Logf("routed by all after %s", time.Since(began))
	v := m.POPs[1].Backends(t)["sa-1"]
	if v.Weight != 3 || v.SoftLimit != 7 || v.HardLimit != 9 || v.Country != "BR" || v.IP != b.Addr.Addr().String() || v.Port != b.Addr.Port() || v.TTL != 6 || v.Registered == nil {
		t.Errorf("another POP has %+v", v)
	}
	if own := m.POPs[0].Backends(t)["sa-1"]; own.LastHeartbeat == nil {
		t.Errorf("the POP that gets the heartbeats does not show the last one: %+v", own)
	}
	if got := m.POPs[2].BackendFor(t, "200.160.2.3"); got != "sa-1" {
		t.Errorf("another POP's client from Brazil got %q", got)
	}

	for i := range 32 { // to the other POPs in turn, for longer than the TTL
		m.POPs[1+i%2].SendHeartbeat(t, "sa-1", "", 200)
		for _, p := range m.POPs {
			if state := p.BackendStates(t)["sa-1"]; state != "up" {
				t.Fatalf("after heartbeat %d %s has it as %s: %s", i, p.Node, state, p.Backends(t)["sa-1"].Why)
			}
		}
		<-time.After(250 * time.Millisecond)
	}

	m.POPs[2].SendHeartbeat(t, "sa-1", `{"failing":"disk\nfull"}`, 200)
	if state := m.POPs[2].BackendStates(t)["sa-1"]; state != "failing" {
		t.Errorf("the POP that was told that it fails has it as %s", state)
	}
	harness.WaitForStateOnAll(t, harness.WaitTimeout, m.POPs, "sa-1", "failing")
	if why := m.POPs[0].Backends(t)["sa-1"].Why; !strings.Contains(why, "disk full") {
		t.Errorf("why: %q", why)
	}
	m.POPs[1].SendHeartbeat(t, "sa-1", ``, 200)
	harness.WaitForStateOnAll(t, harness.WaitTimeout, m.POPs, "sa-1", "up")

	last := time.Now()
	harness.WaitForStateOnAll(t, harness.ConvergeTimeout, m.POPs, "sa-1", "expired")
	t.Logf("out of all POPs after %s without a heartbeat", time.Since(last))
	m.POPs[0].SendHeartbeat(t, "sa-1", ``, 200)
	harness.WaitForStateOnAll(t, harness.WaitTimeout, m.POPs, "sa-1", "up")
	if a := m.POPs[2].MustRequest(t, "DELETE", "/api/v1/backends/sa-1", ""); a.Code != 204 {
		t.Errorf("unregister: %d %s", a.Code, a.Body)
	}
	harness.WaitForStateOnAll(t, harness.ConvergeTimeout, m.POPs, "sa-1", "") // before ten TTLs have passed
	m.POPs[0].SendHeartbeat(t, "sa-1", ``, 404)
	m.POPs[1].Register(t, b, "")
	harness.WaitForStateOnAll(t, harness.WaitTimeout, m.POPs, "sa-1", "up")
	if !needs.Long() { // TestRegistrationsEnd checks the rest on one POP
		return
	}
	last = time.Now()
	harness.WaitForStateOnAll(t, 3*harness.WaitTimeout, m.POPs, "sa-1", "")
	t.Logf("gone from all POPs after %s without a heartbeat", time.Since(last))
	harness.WaitForResult(t, allBackendIDs, "static-1", m.POPs...)
	if err := harness.CheckStateOnAll(t, m.POPs, "static-1", "up"); err != nil {
		t.Error(err)
	}
}

// TestRegistrationsEnd: the rows of a backend without heartbeats for ten TTLs are deleted. Those of
// a static backend stay.
func TestRegistrationsEnd(t *testing.T) {
	needs.Declare(t, needs.Time)
	p := harness.StartPOP(t, harness.StartBackends(t, "us"), "EDGEPROXY_HEARTBEAT_TTL_SECS=4", harness.AllowLoopback)
	b := harness.StartBackend(t, "sa-1", "sa")
	last := time.Now()
	p.Register(t, b, `,"country":"br"`)
	harness.WaitForStateOnAll(t, 2*harness.WaitTimeout, []*harness.POP{p}, "sa-1", "")
	if took := time.Since(last); took < 40*time.Second {
		t.Errorf("gone after %s without a heartbeat, want ten TTLs", took)
	}
	if rows := p.SQL(t, allBackendIDs); strings.TrimSpace(rows) != "us-1" {
		t.Errorf("left are %q", rows)
	}
	if states := p.BackendStates(t); states["us-1"] != "up" {
		t.Errorf("the static one is %q", states["us-1"])
	}
	p.WaitFor(t, func() error {
		if n := p.Metric(t, "edgeproxy_registrations_deleted_total"); n != 1 {
			return fmt.Errorf("%v deleted by the metric", n)
		}
		return nil
	})
	p.SendHeartbeat(t, "sa-1", ``, 404)
	p.Register(t, b, "")
	if states := p.BackendStates(t); states["sa-1"] != "up" {
		t.Errorf("registered anew it is %q", states["sa-1"])
	}
}

// TestRegistrationIsNotTheOperator: a backend that registers again does not change what an operator
// has set, unless it names the setting.
func TestRegistrationIsNotTheOperator(t *testing.T) {
	needs.Declare(t, needs.Time)
	p := harness.StartPOP(t, harness.StartBackends(t, "us"), harness.AllowLoopback)
	b := harness.StartBackend(t, "sa-1", "sa")
	p.Register(t, b, `,"weight":3`)
	p.SQL(t, "UPDATE backends SET healthy = 0, soft_limit = 77, weight = 5 WHERE id = 'sa-1'; UPDATE backend_options SET draining = 1 WHERE id = 'sa-1'")
	other := harness.StartBackend(t, "sa-1", "sa")
	p.Register(t, other, "")
	p.SendHeartbeat(t, "sa-1", "", 200)
	v := p.Backends(t)["sa-1"]
	if v.Healthy || v.SoftLimit != 77 || v.Weight != 5 || v.Addr != other.Addr.String() || v.State != "unhealthy" {
		t.Errorf("it is %+v", v)
	}
	if got := strings.TrimSpace(p.SQL(t, "SELECT draining FROM backend_options WHERE id = 'sa-1'")); got != "1" {
		t.Errorf("draining is %s", got)
	}
	p.Register(t, other, `,"weight":9`)
	if v := p.Backends(t)["sa-1"]; v.Weight != 9 || v.Healthy {
		t.Errorf("it is %+v, want the weight that is named and nothing else", v)
	}

	a := p.MustRequest(t, "POST", "/api/v1/register", `{"id":"us-1","region":"us","ip":"127.0.0.1","port":80}`)
	if a.Code != 409 || !strings.Contains(a.Body, "static") {
		t.Errorf("registering over a static one: %d %s", a.Code, a.Body)
	}
	p.SendHeartbeat(t, "us-1", "", 404)
	p.SQL(t, "DELETE FROM backends WHERE id = 'sa-1'")
	harness.Eventually(t, harness.WaitTimeout, func() error {
		if a := p.MustRequest(t, "POST", "/api/v1/heartbeat/sa-1", ""); a.Code != 404 {
			return fmt.Errorf("heartbeat of a deleted one: %d", a.Code)
		}
		return nil
	})
	harness.WaitForResult(t, "SELECT COUNT(*) FROM registrations", "0", p) // its registration is deleted, too
	p.Register(t, other, "")
	if v := p.Backends(t)["sa-1"]; !v.Healthy || v.Weight != 1 || v.State != "up" {
		t.Errorf("registered anew: %+v", v)
	}
	// A row that an operator adds in place of a removed registration is static.
	p.MustRun(t, "backend", "remove", "sa-1")
	p.MustRun(t, "backend", "add", "sa-1", "--region", "sa", "--addr", other.Addr.String())
	if v := p.Backends(t)["sa-1"]; v.TTL != 0 || v.LastHeartbeat != nil {
		t.Errorf("a static one is %+v", v)
	}
	for name, want := range map[string]float64{"edgeproxy_backends_registered": 0, "edgeproxy_registrations_total": 4} {
		if got := p.Metric(t, name); got != want {
			t.Errorf("%s is %v, want %v", name, got, want)
		}
	}
}

// TestRegistrationRefused: the POP refuses registrations with invalid fields, and those with unsafe
// addresses, such as loopback or a cloud's metadata service.
func TestRegistrationRefused(t *testing.T) {
	needs.Declare(t, needs.Time)
	p := harness.StartPOP(t, nil, harness.NoHealthChecks) // so that it connects to no address that it accepts
	body := func(ip string, port int) string {
		return fmt.Sprintf(`{"id":"x","app":"myapp","region":"sa","ip":%q,"port":%d}`, ip, port)
	}
	type refused struct{ body, field, says string }
	list := []refused{
		{``, "", "JSON"}, {`[]`, "", "JSON"}, {`{"id":"x"`, "", "JSON"},
		{`{}`, "id", "missing"}, {`{"id":""}`, "id", "empty"}, {`{"id":"x","ip":"10.0.0.1","port":80}`, "region", "has no region"},
		{`{"id":"x","region":"sa","port":80}`, "ip", "is missing"}, {`{"id":"x","region":"sa"}`, "addr", "is missing"}, {`{"id":"x","region":"sa","ip":"10.0.0.1"}`, "port", "out of range"},
		{body("10.0.0.1", 70000), "port", "out of range"}, {body("nowhere", 80), "ip", "not an IP address"},
		{`{"id":"x","region":"sa","ip":"10.0.0.1","port":80,"healthy":true}`, "healthy", "unknown"},
		{`{"id":"x","region":"sa","ip":"10.0.0.1","port":80,"country":"Brazil"}`, "country", "two-letter"},
		{`{"id":"x","region":"sa","ip":"10.0.0.1","port":80,"weight":-1}`, "weight", "out of range"},
		{`{"id":"x","region":"sa","ip":"10.0.0.1","port":80,"health_check":"icmp"}`, "health_check", "not a type of health check"},
		{`{"id":"x","region":"sa","ip":"10.0.0.1","port":80,"proxy_protocol":"v3"}`, "proxy_protocol", "v1"},
		{`{"id":"..","region":"sa","ip":"10.0.0.1","port":80}`, "id", "path"},
		{`{"id":"x","region":"sa","ip":"10.0.0.1","port":80}`, "app", "missing"},
		{`{"id":"x\u0000","region":"sa","ip":"10.0.0.1","port":80}`, "id", "control"},
	}
	for _, ip := range []string{"127.0.0.1", "127.9.9.9", "::1", "::ffff:127.0.0.1", "169.254.169.254", "::ffff:169.254.169.254", "169.254.1.1", "fe80::1", "fe80::1%eth0",
		"fd00:ec2::254", "fd00:ec2::254%1", "100.100.100.200", "168.63.129.16", "192.0.0.192", "0.1.2.3", "64:ff9b::7f00:1", "::127.0.0.1", "2002:7f00:1::", "64:ff9b::a9fe:a9fe"} {
		list = append(list, refused{body(ip, 80), "ip", "EDGEPROXY_ALLOW_BACKENDS"})
	}
	for _, ip := range []string{"0.0.0.0", "::", "224.0.0.1", "ff02::1", "255.255.255.255"} {
		list = append(list, refused{body(ip, 80), "ip", ""})
	}
	asAgent := "Authorization: Bearer " + strings.TrimSpace(p.MustRun(t, "token", "add", "agents", "--role", "agent"))
	for _, r := range list {
		a := p.MustRequest(t, "POST", "/api/v1/register", r.body, asAgent)
		var e api.Error
		if json.Unmarshal([]byte(a.Body), &e) != nil || a.Code != 400 || e.Field != r.field || !strings.Contains(e.Error, r.says) {
			t.Errorf("%s: %d %s, want 400, %q named and %q", r.body, a.Code, a.Body, r.field, r.says)
		}
	}
	for _, body := range []string{`{"failing":5}`, `[]`, `{`, `{"x":1}`} {
		p.SendHeartbeat(t, "x", body, 400)
	}
	p.SendHeartbeat(t, "x", `{"failing":"`+strings.Repeat("x", 1<<20)+`"}`, 413)
	if n := len(p.Backends(t)); n != 0 {
		t.Errorf("%d backends after all that was refused", n)
	}

	// Addresses that an operator allows are accepted after a SIGHUP. Operators themselves can
	// always add backends there.
	config := p.Dir + "/c.yaml"
	p.Stop(t)
	harness.Overwrite(t, config, []byte("region: sa\n"))
	p.SetEnv("EDGEPROXY_CONFIG", config)
	p.Start(t)
	if a := p.MustRequest(t, "POST", "/api/v1/register", body("127.0.0.1", 80), asAgent); a.Code != 400 {
		t.Errorf("not allowed yet: %d %s", a.Code, a.Body)
	}
	if a := p.MustRequest(t, "POST", "/api/v1/backends", `{"id":"static","region":"sa","addr":"127.0.0.1:81"}`); a.Code != 201 {
		t.Errorf("by the operator: %d %s", a.Code, a.Body)
	}
	local := strings.Replace(body("127.0.0.1", 82), `"x"`, `"local"`, 1)
	if a := p.MustRequest(t, "POST", "/api/v1/register", local); a.Code != 201 || p.Backends(t)["local"].POP != p.Node {
		t.Errorf("by a local agent with the operator's token: %d %s; want a backend that only this POP reaches", a.Code, a.Body)
	}
	for _, addr := range []string{p.APIAddr(), "169.254.169.254:80"} {
		if a := p.MustRequest(t, "POST", "/api/v1/register", `{"id":"y","app":"myapp","addr":"`+addr+`"}`); a.Code != 400 {
			t.Errorf("%s by that agent: %d %s", addr, a.Code, a.Body)
		}
	}
	harness.Overwrite(t, config, []byte("region: sa\nallow_backends: [127.0.0.0/8]\n"))
	p.Reload(t, "configuration reloaded")
	if a := p.MustRequest(t, "POST", "/api/v1/register", body("127.0.0.1", 80), asAgent); a.Code != 201 {
		t.Errorf("allowed: %d %s", a.Code, a.Body)
	}
}

// TestRegistrationOutlivesItsPOP: while the POP that receives the heartbeats is out of reach, the
// other POP cannot know whether they still come, so the backend does not expire. Nor does it when
// the POP comes back.
func TestRegistrationOutlivesItsPOP(t *testing.T) {
	needs.Declare(t, needs.Time)
	m := harness.NewMesh(t, 2, withSafeTTL, harness.AllowLoopback, "EDGEPROXY_HEALTH_CHECK=off")
	b := harness.StartBackend(t, "sa-1", "sa")
	far := m.POPs[1]
	far.Register(t, b, "")
	harness.WaitForStateOnAll(t, harness.WaitTimeout, m.POPs, "sa-1", "up")
	expectStaysUp(t, "sa-1", 500*time.Millisecond, far, m.POPs...)
	far.Signal(t, syscall.SIGSTOP)
	expectStaysUp(t, "sa-1", safeTTL+3*time.Second, nil, m.POPs[0])
	far.Signal(t, syscall.SIGCONT)
	expectStaysUp(t, "sa-1", safeTTL+2*time.Second, far, m.POPs...)
	harness.WaitForStateOnAll(t, harness.WaitTimeout, m.POPs, "sa-1", "expired")

	// All POPs are off for longer than the TTL. At first every heartbeat is too old, but the
	// backend is up.
	far.SendHeartbeat(t, "sa-1", "", 200)
	harness.WaitForStateOnAll(t, harness.WaitTimeout, m.POPs, "sa-1", "up")
	harness.StopAll(t, m.POPs...)
	<-time.After(safeTTL + time.Second/2)
	harness.StartAll(t, m.POPs...)
	for _, p := range m.POPs {
		if state := p.BackendStates(t)["sa-1"]; state != "up" {
			t.Errorf("at once after the start %s has it as %q", p.Node, state)
		}
	}
	harness.WaitForStateOnAll(t, harness.WaitTimeout, m.POPs, "sa-1", "expired")
}
