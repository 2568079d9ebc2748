package sites

import (
	"crypto/tls"
	"fmt"
	"maps"
	"net"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
	"golang.org/x/crypto/bcrypt"
)

// allowance lets a setting cause a difference. Its patterns are regular expressions.
type allowance struct {
	setting    string // a part of the set-up's commands
	sample     string // is found in the sample, followed by the facts through the POP
	difference string // matches all of "NAME: DIRECT => THROUGH THE POP"; a missing value is "none"
	reason     string
}

const madePrivate = `answer Cache-Control: (none => private|public, max-age=3600.* => private, max-age=3600.*)`

var allowances = []allowance{
	{"", "", `request (X-Forwarded-(For|Host|Proto)|X-Real-Ip|Edgeproxy-Pop): .*|\w+ X-Request-Id: .*`, "the POP's own headers"},
	{"", "", `request (Forwarded|Trailer|trailer .*): .* => none`, "a client could forge the POP's headers with these"},
	{"", "", `\w+ (Connection|Keep-Alive|Transfer-Encoding): .*|answer Content-Length: none => \d+`, "each connection has its own framing"},
	{"", "", `answer Date: none => .*`, "RFC 9110 asks a proxy to add it"},
	{"", "Pragma: no-cache", `\w+ Cache-Control: none => (private, )?no-cache`, "net/http adds it while it parses, and it means the same"},
	{"", "^(POST|PUT) ", `request Content-Length: none => 0`, "many servers require it"},
	{"", "/100% ", `answer status: 200 => 400`, "it is no URL"},
	{"route", `^GET [^?]*(/\./|/\.\./|/%2e%2e/|%00|#)`, `answer status: 200 => 400`, "apps disagree on what the path is"},
	{"route", "", `request X-Original-Url: .* => none`, "some apps take it for the path"},
	{"--buffer", "", `request Content-Length: none => \d+|request Expect: .* => none`, "the POP has the whole body"},
	{"--compress", "", `answer Vary: (none => |(Cookie\|Origin => Cookie, Origin, )| => )Accept-Encoding`, "there are two forms"},
	{"--compress", `Accept-Encoding: gzip\|`, `answer Content-Encoding: none => gzip`, "it is the setting"},
	{"--compress", "answer Content-Encoding:gzip", `answer (Content-Length|Accept-Ranges|Content-Digest): .*|answer Etag: "v1" => "v1-gzip"`, "they describe the plain form"},
	{"--compress", "", `answer Etag: "v1-gzip" => "v1-gzip-gzip"`, "it would come back without its ending"},
	{"--cache", "", `answer (Cache-Status|Age): none => .*`, "the cache's own headers"},
	{"--cache", "Cache-Status:[^ ]* hit", `request .* => none`, "the app is not asked"},
	{"--cache", "answer status:(304|416)", `answer (Accept-Ranges|Last-Modified|Content-Type): none => .*`, "they are the app's, from the kept answer"},
	{"--allow", "", madePrivate, "a CDN must not publish it"},
	{"--user", "", madePrivate, "a CDN must not publish it"},
	{"--user", "", `request Authorization: .* => none`, "the password is for the POP"},
	{"HTTP/2", "", `request Cookie: (a=1\|b=2 => a=1; b=2|.*d;e.* => .*d; e.*)`, "HTTP/2 splits and joins cookies"},
	{"HTTP/2", "", `answer Trailer: .* => none`, "the test's client removes it"},
	{"--strip", "", `request X-Forwarded-Prefix: none => /outer`, "it is the setting"},
	{"--request-header", "", `request X-Set: none => 1`, "it is the setting"},
	{"+Content-Security-Policy", "", `answer Content-Security-Policy: (none => |sandbox => sandbox\|)img-src`, "it is the setting"},
	{"X-Ending", `/a\.json `, `answer X-Ending: none => 1`, "it is the setting"},
	{"X-Frame-Options", "", `answer X-Frame-Options: none => DENY`, "it is the setting"},
}

// setUps returns the commands for each site. APP stands for its app.
func setUps() map[string][]string {
	hash, _ := bcrypt.GenerateFromPassword([]byte("secret"), bcrypt.MinCost) // the cost is valid
	sites := map[string][]string{
		"plain":    nil,
		"buffer":   {"service set APP --buffer"},
		"compress": {"service set APP --compress"},
		"cache":    {"service set APP --cache"},
		"allow":    {"route set APP / --allow 127.0.0.0/8"},
		"limit":    {"route set APP / --rate-limit 100000/1s"},
		"user":     {"route set APP / --user team:" + string(hash)},
		"body":     {"route set APP / --max-body 1MB"},
		"request":  {"route set APP / --request-header X-Set:1"},
		"response": {"route set APP / --response-header X-Frame-Options:DENY"},
		"add":      {"route set APP / --response-header +Content-Security-Policy:img-src"},
		"redirect": {"route set APP /app/old --redirect /new"},
		"status":   {"route set APP /app/closed --status 404"},
		"strip":    {"route set APP /outer --to APP-target --strip"},
		"ending":   {"route set APP /*.bak --status 404", "route set APP /*.json --response-header X-Ending:1"},
	}
	var all []string
	for _, name := range slices.Sorted(maps.Keys(sites)) {
		all = append(all, sites[name]...)
	}
	sites["all"], sites["http2"] = all, all
	sites["rewrite"] = []string{"route set APP /outer/app --to APP-target --rewrite /app"}
	return sites
}

// A setting changes what it names and nothing else. Each sample goes to an app directly and through a POP.
func TestPOPChangesOnlyWhatItsSettingsName(t *testing.T) {
	needs.Declare(t, needs.Time)
	p, addr := harness.NewPOP(t, "EDGEPROXY_HTTP_ADDR=off", "EDGEPROXY_HEALTH_CHECK=off"), harness.FreeAddress(t)
	p.Start(t)
	for name, commands := range setUps() {
		t.Run(name, func(t *testing.T) {
			if name != "plain" && name != "all" {
				needs.Check(t, needs.Time)
			}
			app, host, target, settings := startSampleApp(t), name+".example", name, strings.Join(commands, " ")
			p.MustRun(t, "service", "add", name, "--http", "--host", host, "--cert", "self-signed", "--listen", addr)
			for _, command := range commands {
				p.MustRun(t, strings.Fields(strings.ReplaceAll(command, " APP", " "+name))...)
			}
			if strings.Contains(settings, "--to") {
				target += "-target"
			}
			p.MustRun(t, "backend", "add", name, "--app", target, "--region", "eu", "--addr", app.addr)
			client := sampleClient{app: app, dial: func() (net.Conn, error) {
				return tls.Dial("tcp", addr, &tls.Config{ServerName: host, InsecureSkipVerify: true})
			}}
			if name == "http2" {
				client.http2, settings = harness.NewVisitor(t, addr, true).Transport, settings+" HTTP/2"
				client.http2.DisableCompression, client.http2.ExpectContinueTimeout = true, harness.WaitTimeout
			}
			compareCorpus(t, p, client, host, settings)
		})
	}
}

func TestSecondPOPChangesNothingMore(t *testing.T) {
	needs.Declare(t, needs.Time)
	m := harness.NewMesh(t, 2, "EDGEPROXY_APP=web", "EDGEPROXY_HEALTH_CHECK=off")
	near, far, app := m.POPs[0], m.POPs[1], startSampleApp(t)
	const command = "service add web --mode tcp --http --buffer --compress --reuse safe --early-data"
	near.MustRun(t, strings.Fields(command)...)
	far.MustRun(t, "backend", "add", "web-1", "--app", "web", "--region", "eu", "--addr", app.addr, "--pop", far.Node)
	client := sampleClient{app: app, dial: func() (net.Conn, error) { return net.Dial("tcp", near.Listen) }}
	compareCorpus(t, near, client, "web.example", command)
}

func compareCorpus(t *testing.T, p *harness.POP, proxied sampleClient, host, settings string) {
	app, header, prefix, rounds := proxied.app, "Host: "+host+"|", "", 1
	if strings.Contains(settings, "--user") {
		header += "Authorization: Basic dGVhbTpzZWNyZXQ=|"
	}
	if strings.Contains(settings, "/outer") {
		prefix = "/outer"
	}
	if strings.Contains(settings, "--cache") {
		rounds = 2 // a miss and a hit
	}
	direct := sampleClient{app: app, header: header, dial: func() (net.Conn, error) { return net.Dial("tcp", app.addr) }}
	proxied.header = header
	p.WaitFor(t, func() error {
		if f := proxied.observe(t, "GET "+prefix+"/app HTTP/1.0||"); f["answer status"] != "200" {
			return fmt.Errorf("the site is not served: %v", f)
		}
		return nil
	})
	allowed := allowedBy(settings)
	for _, s := range corpus() {
		if proxied.http2 != nil && onlyHTTP1.MatchString(s.request) {
			continue
		}
		want := direct.observe(t, s.request)
		for range rounds {
			got := proxied.observe(t, strings.Replace(s.request, " ", " "+prefix, 1))
			for _, d := range differences(want, got) {
				isAllowed := false
				for _, a := range allowed {
					isAllowed = a.allows(s, got, d) || isAllowed
				}
				if !isAllowed {
					t.Errorf("%.200q for %.100q %.150q", d, s.request, s.answer)
				}
			}
		}
	}
	for _, a := range allowed {
		if !a.used && proxied.http2 == nil {
			t.Errorf("no sample has the difference %s", a.difference)
		}
	}
}

// matcher is a compiled allowance.
type matcher struct {
	sample, difference *regexp.Regexp
	used               bool
}

func allowedBy(settings string) (all []*matcher) {
	for _, a := range allowances {
		if strings.Contains(settings, a.setting) {
			all = append(all, &matcher{sample: regexp.MustCompile(a.sample), difference: regexp.MustCompile("^(" + a.difference + ")$")})
		}
	}
	return all
}

func (m *matcher) allows(s sample, got facts, difference string) bool {
	ok := m.difference.MatchString(difference) &&
		(m.sample.String() == "" || m.sample.MatchString(fmt.Sprintf("%.200s %.200s %.100s", s.request, s.answer, got)))
	m.used = m.used || ok
	return ok
}

// differences lists the facts that differ, or only the status if that does.
func differences(direct, proxied facts) (all []string) {
	both := maps.Clone(direct)
	if maps.Copy(both, proxied); direct["answer status"] != proxied["answer status"] {
		both = facts{"answer status": ""}
	}
	for name := range both {
		if a, b := direct.value(name), proxied.value(name); a != b {
			all = append(all, name+": "+a+" => "+b)
		}
	}
	return all
}

func (f facts) value(name string) string {
	if value, ok := f[name]; ok {
		return value
	}
	return "none"
}
