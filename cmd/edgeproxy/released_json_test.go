package main

import (
	"bytes"
	"encoding/json"
	"io"
	"os"
	"reflect"
	"strings"
	"testing"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/api/runtoken"
	"github.com/edgeproxy/edgeproxy/cmd/edgeproxy/internal/deploy"
	"github.com/edgeproxy/edgeproxy/cmd/edgeproxy/internal/lab"
	"github.com/edgeproxy/edgeproxy/cmd/edgeproxy/internal/probe"
	"github.com/edgeproxy/edgeproxy/mesh/feed"
	"github.com/edgeproxy/edgeproxy/node"
	"github.com/edgeproxy/edgeproxy/proxy/route"
	"github.com/spf13/cobra"
)

// exchange is a request to the API, with the types of its body and its answer.
type exchange struct {
	route   string
	ask     string // path to ask a running POP for, whose answer must be of the type; "": none
	body    string
	takes   any
	answers any
}

// exchanges has every route, in an order in which a POP can be asked for them.
// A route without types has no JSON.
var exchanges = []exchange{
	{"GET /health", "/health", "", nil, struct {
		Status string `json:"status"`
	}{}},
	{"GET /ready", "/ready", "", nil, api.Readiness{}},
	{"POST /api/v1/backends", "/api/v1/backends", `{"id":"a","app":"web","region":"sa","addr":"192.0.2.7:80"}`, api.Patch{}, api.Backend{}},
	{"GET /api/v1/backends", "/api/v1/backends", "", nil, api.BackendList{}},
	{"GET /api/v1/backends/{id}", "/api/v1/backends/a", "", nil, api.Backend{}},
	{"PATCH /api/v1/backends/{id}", "/api/v1/backends/a", `{"draining":true}`, api.Patch{}, api.Backend{}},
	{"POST /api/v1/register", "/api/v1/register", `{"id":"b","app":"web","region":"sa","addr":"192.0.2.8:80"}`, api.Registration{}, api.Backend{}},
	{"POST /api/v1/heartbeat/{id}", "/api/v1/heartbeat/b", `{"failing":"test"}`, api.Heartbeat{}, api.Heartbeat{}},
	{"POST /api/v1/sleep/{id}", "", "", api.SleepQuestion{}, api.SleepStep{}},
	{route: "POST /api/v1/backends/{id}/wake"},
	{"POST /api/v1/agents/{name}", "/api/v1/agents/eu", `{}`, api.AgentReport{}, api.AgentBackends{}},
	{"GET /api/v1/checks/{id}", "/api/v1/checks/b?app=web&type=http", "", nil, api.CheckSettings{}},
	{"PATCH /api/v1/services/{app}", "/api/v1/services/web", `{"hard_limit":7}`, api.ServicePatch{}, api.Service{}},
	{"GET /api/v1/services", "/api/v1/services", "", nil, struct {
		Services []api.Service `json:"services"`
	}{}},
	{"GET /api/v1/services/{app}", "/api/v1/services/web", "", nil, api.Service{}},
	{"GET /api/v1/apps/{app}/release", "/api/v1/apps/web/release", "", nil, api.Release{}},
	{"PUT /api/v1/apps/{app}/release", "", "", api.Switch{}, api.Release{}},
	{"GET /api/v1/apps/{app}/release/backend", "/api/v1/apps/web/release/backend?id=a", "", nil, api.Connections{}},
	{"GET /api/v1/apps/{app}/release/requests", "/api/v1/apps/web/release/requests", "", nil, api.Requests{}},
	{"POST /api/v1/apps/{app}/release/copies", "", "", api.Copies{}, api.Copies{}},
	{route: "DELETE /api/v1/apps/{app}/release/copies"},
	{"POST /api/v1/cache/purge", "/api/v1/cache/purge", `{"app":"web"}`, api.Purge{}, api.Purged{}},
	{"POST /api/v1/confirm", "/api/v1/confirm", `{}`, api.Confirm{}, api.Confirmed{}},
	{"GET /api/v1/explain", "/api/v1/explain?client=192.0.2.1&app=web", "", nil, route.Explanation{}},
	{"GET /api/v1/status", "/api/v1/status", "", nil, api.Status{}},
	{"GET /api/v1/settings", "/api/v1/settings", "", nil, []api.Setting{}},
	{"GET /api/v1/load", "/api/v1/load", "", nil, api.Load{}},
	{"GET /api/v1/members", "/api/v1/members", "", nil, []api.Member{}},
	{"GET /api/v1/pops", "/api/v1/pops", "", nil, []api.POPInfo{}},
	{"POST /api/v1/pops/{node}/drain", "", "", api.Drain{}, nil},
	{"GET /api/v1/hour", "/api/v1/hour", "", nil, api.Hour{}},
	{"GET /api/v1/traffic", "/api/v1/traffic", "", nil, api.Traffic{}},
	{"GET /api/v1/requests", "/api/v1/requests", "", nil, api.Requests{}},
	{"GET /api/v1/warnings", "/api/v1/warnings", "", nil, api.PastWarnings{}},
	{"GET /api/v1/clients", "/api/v1/clients", "", nil, api.Connections{}},
	{"GET /api/v1/clients/limited", "/api/v1/clients/limited", "", nil, api.LimitedClients{}},
	{"POST /api/v1/clients/unban", "/api/v1/clients/unban", `{"client":"192.0.2.1"}`, nil, api.Unbanned{}},
	{"POST /api/v1/clients/end", "/api/v1/clients/end", `{"client":"192.0.2.1"}`, api.ConnectionQuery{}, api.Ended{}},
	{"POST /api/v1/client-rules", "/api/v1/client-rules", `{"clients":"192.0.2.1","action":"deny"}`, api.ClientRule{}, api.ClientRule{}},
	{"GET /api/v1/client-rules", "/api/v1/client-rules", "", nil, []api.ClientRule{}},
	{"GET /api/v1/history", "/api/v1/history", "", nil, []api.Change{}},
	{"POST /api/v1/apply", "/api/v1/apply?dry_run=true", `{"services":{"new":{"hard_limit":7}}}`, nil, api.Applied{}},
	{"POST /api/v1/services/{app}/accept", "", "", nil, api.Confirmed{}},
	{"POST /api/v1/undo", "", "", api.Undo{}, api.Undone{}},
	{"POST /api/v1/alerts", "/api/v1/alerts", `{"name":"a","url":"http://127.0.0.1:9/","after_secs":3600}`, api.Alert{}, api.Alert{}},
	{"GET /api/v1/alerts", "/api/v1/alerts", "", nil, []api.Alert{}},
	{"POST /api/v1/tokens", "/api/v1/tokens", `{"name":"a","role":"read"}`, api.Token{}, api.Token{}},
	{"GET /api/v1/tokens", "/api/v1/tokens", "", nil, []api.Token{}},
	{"GET /api/v1/certificates", "/api/v1/certificates", "", nil, []api.CertificateState{}},
	{"POST /api/v1/certificates/renew", "", "", api.Renewal{}, []api.CertificateState{}},
	{"POST /api/v1/certificates/revoke", "", "", api.Revocation{}, []api.CertificateState{}},
	{"GET /api/v1/zones", "/api/v1/zones", "", nil, api.Zones{}},
	{"POST /api/v1/zones/records", "/api/v1/zones/records", `{"name":"@","type":"MX","value":"10 mail"}`, api.DNSRecord{}, api.DNSRecord{}},
	{"GET /api/v1/zones/records", "/api/v1/zones/records", "", nil, []api.DNSRecord{}},
	{"POST /api/v1/zones/records/remove", "", "", api.DNSRecord{}, []api.DNSRecord{}},
	{"PUT /api/v1/zones/servers", "", "", api.NameServers{}, nil},
	{"GET /api/v1/keys", "/api/v1/keys", "", nil, []api.ClusterKey{}},
	{"GET /api/v1/quarantine", "/api/v1/quarantine", "", nil, []api.Quarantined{}},
	{"GET /api/v1/wg", "/api/v1/wg", "", nil, api.WG{}},
	{"GET /api/v1/wg/peers", "/api/v1/wg/peers", "", nil, []api.WGPeer{}},

	{"GET /api/v1/watch", "", "", nil, api.Event{}},
	{"GET /api/v1/query", "", "", nil, api.QueryAnswer{}},
	{"POST /api/v1/query", "", "", nil, api.QueryAnswer{}},
	{"POST /api/v1/members/forget", "", "", nodes{}, nil},
	{"POST /api/v1/expel/cut-off", "", "", nodes{}, api.Expulsion{}},
	{"POST /api/v1/expel/cancel", "", "", nodes{}, nil},
	{"POST /api/v1/expel", "", "", api.Expulsion{}, api.Expulsion{}},
	{"POST /api/v1/upgrade", "", "", nil, api.Upgrade{}},
	{"POST /api/v1/keys", "", "", struct {
		Key string `json:"key"`
	}{}, api.ClusterKey{}},
	{"POST /api/v1/quarantine/release", "", "", row{}, nil},
	{"POST /api/v1/quarantine/drop", "", "", row{}, nil},
	{"GET /api/v1/wg/files/{name}", "", "", nil, api.WGFile{}},
	{"POST /api/v1/wg/rotate", "", "", nil, api.WGRotation{}},
	{"POST /api/v1/wg/peers", "", "", api.WGPeer{}, api.WGPeer{}},

	{route: "GET /metrics"},
	{route: "GET /api/v1/export"},
	{route: "GET /api/v1/export/short"},
	{route: "DELETE /api/v1/backends/{id}"},
	{route: "DELETE /api/v1/services/{app}"},
	{"DELETE /api/v1/apps/{app}", "", "", nil, api.DeletedApp{}},
	{route: "DELETE /api/v1/members/{node}"},
	{route: "DELETE /api/v1/tokens/{name}"},
	{route: "DELETE /api/v1/alerts/{name}"},
	{route: "POST /api/v1/alerts/{name}/test"},
	{route: "DELETE /api/v1/client-rules/{id}"},
	{route: "GET /page/"},
	{route: "POST /api/v1/leave"},
	{route: "POST /api/v1/pops/{node}/enable"},
	{route: "POST /api/v1/keys/{id}/use"},
	{route: "DELETE /api/v1/keys/{id}"},
	{route: "DELETE /api/v1/wg/peers/{name}"},
	{route: "GET /api/v1/backup"},
	{route: "GET /debug/pprof/"},
	{route: "GET /debug/pprof/cmdline"},
	{route: "GET /debug/pprof/profile"},
	{route: "GET /debug/pprof/symbol"},
	{route: "GET /debug/pprof/trace"},
}

type nodes struct {
	Nodes []string `json:"nodes"`
}

type row struct {
	Row string `json:"row"`
}

// states are those in the events of GET /api/v1/watch, by kind.
var states = map[feed.Kind]any{
	feed.Backend: api.BackendState{},
	feed.Health:  api.HealthState{},
	feed.Member:  api.MemberState{},
	feed.Warning: api.AppWarning{},
	feed.Service: struct {
		api.Service
		Backends    absent `json:"backends,omitempty"`
		Up          absent `json:"up,omitempty"`
		Connections absent `json:"connections,omitempty"`
		Faults      absent `json:"faults,omitempty"`
	}{},
}

// absent hides a field of the embedded type from the JSON.
type absent [0]int

// printed is what the commands print with --json, and the arguments with which
// they are run against a running POP; "-" for those that are not.
var printed = map[string]struct {
	args string
	json any
}{
	"edgeproxy backend list":               {"", []api.Backend{}},
	"edgeproxy backend add":                {"c --region sa --addr 192.0.2.9:80", api.Backend{}},
	"edgeproxy backend set":                {"a --weight 2", api.Backend{}},
	"edgeproxy backend enable":             {"a", []api.Backend{}},
	"edgeproxy backend disable":            {"a", []api.Backend{}},
	"edgeproxy backend drain":              {"a", []api.Backend{}},
	"edgeproxy backend remove":             {"-", []string{}},
	"edgeproxy service list":               {"", []api.Service{}},
	"edgeproxy service show":               {"web", shownSite{}},
	"edgeproxy service add":                {"shop --hard 5", api.Service{}},
	"edgeproxy service set":                {"web --hard 5", api.Service{}},
	"edgeproxy service remove":             {"-", []string{}},
	"edgeproxy route list":                 {"", map[string]api.Routes{}},
	"edgeproxy route set":                  {"-", api.Service{}},
	"edgeproxy route remove":               {"-", api.Service{}},
	"edgeproxy explain":                    {"192.0.2.1", route.Explanation{}},
	"edgeproxy dns query":                  {"-", dnsAnswer{}},
	"edgeproxy dns record add":             {"www ALIAS web", []api.DNSRecord{}},
	"edgeproxy dns record list":            {"", []api.DNSRecord{}},
	"edgeproxy dns record remove":          {"-", []api.DNSRecord{}},
	"edgeproxy dns delegation":             {"-", []delegation{}},
	"edgeproxy status":                     {"", api.Status{}},
	"edgeproxy settings":                   {"", []api.Setting{}},
	"edgeproxy expose":                     {"-", exposed{}},
	"edgeproxy probe":                      {"-", []probe.Result{}},
	"edgeproxy client list":                {"", api.Connections{}},
	"edgeproxy requests":                   {"", api.Requests{}},
	"edgeproxy client unban":               {"192.0.2.1", api.Unbanned{}},
	"edgeproxy cache purge":                {"web", api.Purged{}},
	"edgeproxy service accept":             {"-", api.Confirmed{}},
	"edgeproxy client end":                 {"--client 192.0.2.1", api.Ended{}},
	"edgeproxy client deny":                {"192.0.2.9", api.ClientRule{}},
	"edgeproxy client allow":               {"192.0.2.8", api.ClientRule{}},
	"edgeproxy client rules":               {"", []api.ClientRule{}},
	"edgeproxy client forget":              {"-", []string{}},
	"edgeproxy history":                    {"", []api.Change{}},
	"edgeproxy apply":                      {"-", api.Applied{}},
	"edgeproxy deploy":                     {"-", deploy.Result{}},
	"edgeproxy undo":                       {"-", api.Undone{}},
	"edgeproxy cert list":                  {"", []api.CertificateState{}},
	"edgeproxy cert renew":                 {"-", []api.CertificateState{}},
	"edgeproxy cert revoke":                {"-", []api.CertificateState{}},
	"edgeproxy token add":                  {"b", api.Token{}},
	"edgeproxy token list":                 {"", []api.Token{}},
	"edgeproxy alert add":                  {"-", api.Alert{}},
	"edgeproxy alert list":                 {"", []api.Alert{}},
	"edgeproxy alert test":                 {"-", []string{}},
	"edgeproxy alert remove":               {"-", []string{}},
	"edgeproxy token revoke":               {"-", []string{}},
	"edgeproxy top":                        {"--once", api.Load{}},
	"edgeproxy watch":                      {"-", api.Event{}},
	"edgeproxy query":                      {"-", api.QueryAnswer{}},
	"edgeproxy members":                    {"", []api.Member{}},
	"edgeproxy pop members":                {"", []api.Member{}},
	"edgeproxy pop list":                   {"", []api.POPInfo{}},
	"edgeproxy pop drain":                  {"-", []string{}},
	"edgeproxy pop enable":                 {"-", []string{}},
	"edgeproxy pop forget":                 {"-", []string{}},
	"edgeproxy pop expel":                  {"-", api.Expulsion{}},
	"edgeproxy pop fingerprint":            {"-", ""},
	"edgeproxy keys show":                  {"-", ""},
	"edgeproxy pop upgrade":                {"-", api.Upgrade{}},
	"edgeproxy upgrade":                    {"-", api.Upgrade{}},
	"edgeproxy keys list":                  {"", []api.ClusterKey{}},
	"edgeproxy keys add":                   {"-", api.ClusterKey{}},
	"edgeproxy keys use":                   {"-", []string{}},
	"edgeproxy keys remove":                {"-", []string{}},
	"edgeproxy records quarantine list":    {"", []api.Quarantined{}},
	"edgeproxy records quarantine release": {"-", []string{}},
	"edgeproxy records quarantine drop":    {"-", []string{}},
	"edgeproxy wg status":                  {"", api.WG{}},
	"edgeproxy wg export":                  {"-", api.WGFile{}},
	"edgeproxy wg rotate":                  {"-", api.WGRotation{}},
	"edgeproxy wg peer list":               {"", []api.WGPeer{}},
	"edgeproxy wg peer add": {"-", struct {
		api.WGPeer
		File string `json:"file"`
	}{}},
	"edgeproxy wg peer remove": {"-", []string{}},
	"edgeproxy version":        {"-", buildInfo{}},
	"edgeproxy lab":            {"-", lab.Report{}},
}

// json is every key of JSON that the program reads from or writes for others,
// those included that are left out where they are empty.
func (p runningPOP) json(t *testing.T) surface {
	s := surface{file: "json.txt"}
	add := func(where string, v any) { s.lines = append(s.lines, jsonKeys(t, where, v)...) }
	add("an error answers", api.Error{})
	add("routing.db.pop", api.PopFile{})
	add("routing.db.token", runtoken.File{})
	add("edgeproxy run-query reads", node.QueryRequest{})
	add("edgeproxy run-query prints", node.QueryReply{})
	for _, x := range exchanges {
		add(x.route+" takes", x.takes)
		add(x.route+" answers", x.answers)
	}
	for kind, state := range states {
		add("GET /api/v1/watch?kind="+string(kind)+" state", state)
	}
	for command, out := range printed {
		add(command+" --json", out.json)
	}
	p.checkExchanges(t)
	p.checkPrinted(t)
	p.checkStates(t)
	return s
}

func generic(t *testing.T, body string) (v any) {
	t.Helper()
	if err := json.Unmarshal([]byte(body), &v); err != nil {
		t.Fatalf("%v: %s", err, body)
	}
	return v
}

// isOf fails where JSON has a key that the type lacks, or lacks one that a value
// of the type always has.
func isOf(t *testing.T, where, body string, v any) {
	t.Helper()
	typed := reflect.New(reflect.TypeOf(v))
	d := json.NewDecoder(strings.NewReader(body))
	d.DisallowUnknownFields()
	if err := d.Decode(typed.Interface()); err != nil {
		t.Errorf("%s: %v in %s\nA key that users know must stay. If it is only new, add it to the type of %s in released_json_test.go.", where, err, body, where)
		return
	}
	again, err := json.Marshal(typed.Interface())
	if err != nil || !reflect.DeepEqual(generic(t, body), generic(t, string(again))) {
		t.Errorf("%s lacks a key that users know, %v:\n%s\nIts type in released_json_test.go would be\n%s", where, err, body, again)
	}
}

// checkExchanges finds out whether exchanges has all routes, and is right.
func (p runningPOP) checkExchanges(t *testing.T) {
	known := map[string]bool{}
	for _, x := range exchanges {
		known[x.route] = true
		method, pattern, _ := strings.Cut(x.route, " ")
		if x.ask != "" {
			_, body := p.ask(t, method, x.ask, x.body)
			isOf(t, x.route, body, x.answers)
		}
		if x.takes != nil {
			body := filled(t, reflect.TypeOf(x.takes))
			if _, answer := p.ask(t, method, unnamed(pattern), body); strings.Contains(answer, "unknown field") {
				t.Errorf("%s does not take %s any more: %s", x.route, body, answer)
			}
		}
	}
	for _, route := range apiRoutes(t) {
		if !known[route] {
			t.Errorf("%s is new: add what it takes and answers to exchanges in released_json_test.go", route)
		}
	}
}

// checkPrinted runs the commands, and finds out whether printed has all of them.
func (p runningPOP) checkPrinted(t *testing.T) {
	commands(func(cmd *cobra.Command) {
		_, known := printed[cmd.CommandPath()]
		if cmd.Flag("json") != nil && !known && (!cmd.HasSubCommands() || cmd.Flags().Lookup("json") != nil) {
			t.Errorf("%s --json is new: add what it prints to printed in released_json_test.go", cmd.CommandPath())
		}
	})
	for command, out := range printed {
		if out.args == "-" {
			continue
		}
		args := strings.Fields(strings.TrimPrefix(command, "edgeproxy ") + " " + out.args + " --json --api " + p.api)
		var stdout, stderr bytes.Buffer
		if code := run(args, nil, &stdout, &stderr, nil); code != 0 {
			t.Errorf("%s: exit code %d: %s", command, code, stderr.String())
			continue
		}
		isOf(t, command, stdout.String(), out.json)
	}
}

// checkStates compares states with the events of a running POP, and with its address file.
func (p runningPOP) checkStates(t *testing.T) {
	for _, kind := range feed.Kinds {
		if states[kind] == nil {
			t.Errorf("events of the kind %s are new: add their state to states in released_json_test.go", kind)
		}
	}
	client, err := api.Dial(p.api, "")
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	err = client.Watch(t.Context(), "", api.WatchFilter{}, func(e api.Event) error {
		if e.Type == "change" {
			isOf(t, "the state of a "+e.Kind, string(e.State), states[feed.Kind(e.Kind)])
		} else if e.Type == "ready" {
			return io.EOF
		}
		return nil
	})
	if err != io.EOF {
		t.Error(err)
	}
	file, err := os.ReadFile(p.db + ".pop")
	if err != nil {
		t.Fatal(err)
	}
	isOf(t, "routing.db.pop", string(file), api.PopFile{})
}
