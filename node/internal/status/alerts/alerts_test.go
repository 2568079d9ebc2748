package alerts

import (
	"crypto/ed25519"
	"errors"
	"fmt"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"net/url"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/gossip/poplist"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/node/internal/loopguard"
	"github.com/edgeproxy/edgeproxy/node/internal/status/alerts/schedule"
)

func TestFindings(t *testing.T) {
	snap := &mesh.Snapshot{NamedBy: map[string]string{"blue": "shop", "sorry": "shop"}, Maintenance: map[string]mesh.Maintenance{"dub": {}},
		Services: []mesh.Service{{App: "shop"}}}
	snap.Services[0].SendTo, snap.Services[0].Fallback = mesh.Shares{{App: "blue", Parts: mesh.AllParts}}, "sorry"
	state := meshState{snap: snap, pops: &poplist.List{Stopped: []string{"bos"}}}
	list := []api.Warning{
		{Severity: api.Outage, Help: "backends-down", App: "shop", Text: "the old release is stopped"},
		{Severity: api.Outage, Help: "backends-lost-by-a-change", App: "blue", Senders: "shop", Text: "scaled down"},
		{Severity: api.Outage, Help: "pop-does-not-answer", Subject: "dub", Text: "drained"},
		{Severity: api.Outage, App: "sorry", Senders: "shop", Text: "down"},
		{Severity: api.Outage, App: "shop", Text: "shop: /secret fails", PathlessText: "shop: some paths fail"},
		{Severity: api.Outage, App: "blue", Senders: "shop", Text: "blue is down"},
		{Severity: api.Outage, App: "staging", Text: "staging is down"},
		{Severity: api.Risk, Help: "pop-does-not-answer", Subject: "ams", Text: "dead"},
		{Severity: api.Risk, Help: "pop-does-not-answer", Subject: "bos", Text: "stopped"},
		{Severity: api.Risk, Help: "pop-does-not-answer", Subject: "cwb", POP: "cwb", Text: "empties its cache"},
		{Severity: api.Advice, App: "shop", Text: "advice"},
	}
	var got []string
	for _, f := range state.findings(list, api.Alert{Apps: []string{"shop"}}) {
		got = append(got, fmt.Sprintf("%s|%s|%v", f.Topic, f.Text, f.Patient))
	}
	want := []string{"outage sorry|down|false",
		"outage shop|some paths fail\nblue is down|false", "outage POP ams|dead|false", "outage POP bos|stopped|true"}
	if !slices.Equal(got, want) {
		t.Errorf("got %q", got)
	}
	if all := state.findings(list, api.Alert{Severity: api.Risk}); len(all) != 7 {
		t.Errorf("with risks and all apps: %v", all)
	}
}

func TestChatsGetShortTextWithoutMentions(t *testing.T) {
	e := schedule.Event{State: schedule.Begins, Topic: "outage @all", Text: "``` <!here> <a>" + strings.Repeat("é", 900)}
	m := newMessage("ams", true, slices.Repeat([]schedule.Event{e}, 50))
	if len(m.Text) > 1950 || strings.ContainsAny(m.Text, "@<>`") || !strings.Contains(m.Text, "and 49 more") {
		t.Errorf("%d bytes: %s", len(m.Text), m.Text)
	}
	for format, want := range map[string]string{
		"slack": "\"text\":\"```\\noutage begins", "discord": `wait=true {"allowed_mentions":{"parse":[]},"content":`,
		"telegram": `"chat_id":"-42","parse_mode":"HTML"`, "ntfy": "-42 outage begins", "json": `"pop":"ams","events":[{"state":"begins"`,
	} {
		req, _ := formats[format](url.URL{Scheme: "http", Host: "chat.test", RawQuery: "chat_id=-42"}, m)
		if body, _ := io.ReadAll(req.Body); !strings.Contains(req.URL.RawQuery+" "+string(body), want) {
			t.Errorf("%s: %s %.200s", format, req.URL, body)
		}
	}
}

// fixedGuard has the same result for all addresses.
type fixedGuard string

func (g fixedGuard) Danger(netip.Addr) string { return string(g) }

func TestFailuresDoNotRepeatTheURL(t *testing.T) {
	handler := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch r.URL.Path {
		case "/moved":
			http.Redirect(w, r, "/login", http.StatusFound)
		case "/busy":
			w.Header().Set("Retry-After", "1e99")
			http.Error(w, r.RequestURI, http.StatusTooManyRequests)
		case "/archived":
			http.Error(w, "channel_is_archived", http.StatusGone)
		case "/supergroup":
			http.Error(w, `{"ok":false,"parameters":{"migrate_to_chat_id":-1001234567890}}`, http.StatusBadRequest)
		case "/broken":
			panic(http.ErrAbortHandler)
		}
	})
	plain, private := httptest.NewServer(handler), httptest.NewUnstartedServer(handler)
	private.Config.ErrorLog = log.New(io.Discard, "", 0)
	private.StartTLS()
	defer plain.Close()
	defer private.Close()
	for _, c := range []struct {
		url, want string
		guard     fixedGuard
		pause     time.Duration
	}{
		{url: plain.URL + "/moved", want: "status 302"},
		{url: plain.URL + "/busy", want: "status 429", pause: maxRetryAfter},
		{url: plain.URL + "/archived", want: "channel still exist"},
		{url: plain.URL + "/supergroup", want: "chat_id=-1001234567890"},
		{url: plain.URL + "/broken", want: "no valid HTTP"},
		{url: private.URL, want: "certificate"},
		{url: strings.Replace(plain.URL, "127.0.0.1", "localhost", 1), guard: "forbidden", want: "address is forbidden"},
	} {
		to, _ := url.Parse(c.url + "?secret")
		err := send(t.Context(), c.guard, to, "telegram", message{})
		refusal, _ := errors.AsType[statusError](err)
		if text := fmt.Sprint(err); !strings.Contains(text, c.want) || strings.Contains(text, "secret") || refusal.retryAfter != c.pause {
			t.Errorf("%s: %v", c.url, err)
		}
	}
}

func TestInvalidURLs(t *testing.T) {
	for _, text := range []string{"", "chat.test/secret", "ftp://chat.test/secret", "http://chat.test/secret\nmore", "http://%zz/secret",
		"http://169.254.1.1/secret", "http://[fe80::1%25eth0]/secret", "http://[::ffff:100.100.100.200]/secret", "http://a/" + strings.Repeat("secret", 400)} {
		if _, err := parseURL(text, loopguard.New("ams", nil)); err == nil || strings.Contains(err.Error(), "secret") {
			t.Errorf("%.50q: %v", text, err)
		}
	}
}

func TestOnlyLastingOrphansAreDeleted(t *testing.T) {
	r := rows{receivers: map[string]receiver{"team": {urlID: "a"}}, copies: map[string][]byte{"a/01": {1}, "a/02": {1}, "a/03": {1}, "b/01": {1}}}
	o, now := orphans{}, time.Now()
	early := o.update(r, []ed25519.PublicKey{{1}}, now)
	late := o.update(r, []ed25519.PublicKey{{1}, {2}}, now.Add(time.Hour))
	if slices.Sort(late); early != nil || !slices.Equal(late, []string{"a/03", "b/01"}) {
		t.Errorf("deletes %q, and then %q", early, late)
	}
}
