package process

import (
	"bytes"
	"fmt"
	"net"
	"net/http"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

// countryFile returns a country database that has 193.99.0.0/16 in this
// country. The embedded one has it in Germany, so a test sees which database
// was used.
func countryFile(t testing.TB, ipVersion int, country string) []byte {
	t.Helper()
	networks := map[string]string{"193.99.0.0/16": country}
	if ipVersion == 6 {
		networks["2a01:4f8::/32"] = country
	}
	return harness.CountryFile(t, ipVersion, networks)
}

// damagedCopy returns a copy of a file with errors in its search tree.
func damagedCopy(file []byte) []byte {
	file = bytes.Clone(file)
	for i := range len(file) / 3 {
		file[i] = 0xee
	}
	return file
}

// TestBadCountryFile: serve warns of a damaged country database, and check refuses it.
// Both say what is wrong with it.
func TestBadCountryFile(t *testing.T) {
	needs.Declare(t, needs.Time)
	good := countryFile(t, 6, "BR")
	for name, c := range map[string]struct {
		body []byte
		word string
	}{
		"corrupt":   {damagedCopy(good), "damaged"},
		"truncated": {good[:len(good)/2], "download is incomplete"},
		"text":      {[]byte("country,network\nBR,200.160.0.0/11\n"), "is text"},
		"empty":     {nil, "is empty"},
		"gzip":      {append([]byte{0x1f, 0x8b, 8}, good...)[:300], "gzip"},
	} {
		t.Run(name, func(t *testing.T) {
			p := harness.NewPOP(t)
			p.Seed(t)
			file := p.Dir + "/geo.mmdb"
			harness.Overwrite(t, file, c.body)
			p.Args = []string{"serve", "--geoip", file}
			p.Start(t)
			p.ExpectLog(t, "starting with the embedded", file, c.word)
			p.Stop(t)
			if code, out, _ := p.Run(t, "check", "--geoip", file); code != 2 || len(harness.LinesWith(out, "country database", file, c.word)) != 1 {
				t.Errorf("check: %d %q", code, out)
			}
		})
	}
	t.Run("missing", func(t *testing.T) {
		harness.NewPOP(t, "EDGEPROXY_GEOIP_PATH=/no/such.mmdb").CheckStartFails(t, 1, "/no/such.mmdb", "no such file", "embedded")
	})
	t.Run("directory", func(t *testing.T) {
		p := harness.NewPOP(t, "EDGEPROXY_GEOIP_PATH="+t.TempDir())
		p.CheckStartFails(t, 1, "is a directory")
	})
}

func TestEmbeddedFallbackAdmitsNoClientByCountry(t *testing.T) {
	needs.Declare(t, needs.Time)
	const german, american = "193.99.144.80", "8.8.8.8"
	p := harness.NewPOP(t, append(harness.TrustProxyHeaders, "EDGEPROXY_APP=web")...)
	file := p.Dir + "/geo.mmdb"
	p.SetEnv("EDGEPROXY_GEOIP_PATH", file)
	harness.Overwrite(t, file, nil)
	p.Start(t)
	harness.WaitForWarning(t, p, true, "uses the embedded", file)
	harness.ExpectWords(t, fmt.Sprint(p.RunCommand("pop", "upgrade")), "is empty")
	expectStatus := func(client, path string, want int) {
		t.Helper()
		p.WaitFor(t, func() error {
			if got := statusFor(p, client, path); got != want {
				return fmt.Errorf("%s gets the status %d for %s, want %d", client, got, path, want)
			}
			return nil
		})
	}
	harness.MustRunAt(t, p, "service add web --http --mode tcp")
	harness.MustRunAt(t, p, "backend add web-1 --app web --region eu --addr %s", harness.StartWebApp(t, "web-1", func(http.ResponseWriter, *http.Request) {}))
	harness.MustRunAt(t, p, "route set web /admin --allow DE")
	harness.MustRunAt(t, p, "client deny US")
	expectStatus(german, "/", http.StatusOK)
	expectStatus(german, "/admin", http.StatusForbidden)
	expectStatus(american, "/", 0)
	harness.MustRunAt(t, p, "client allow DE")
	harness.MustRunAt(t, p, "client deny all")
	expectStatus(german, "/", 0)
	harness.WaitForWarning(t, p, true, "admits no client by country")
	harness.ExpectWords(t, p.MustRun(t, "explain", german), "damaged")

	harness.Overwrite(t, file, countryFile(t, 6, "DE"))
	expectStatus(german, "/admin", http.StatusOK)
	harness.WaitForWarning(t, p, false, file)

	harness.Overwrite(t, file, nil)
	p.Reload(t, "configuration reloaded")
	harness.WaitForWarning(t, p, true, "keeps its previous GeoIP data and cannot restart", file)
	expectStatus(german, "/admin", http.StatusOK)
	p.Stop(t)
	p.CheckStartFails(t, 1, file, "the client rule for")
	p.SQL(t, "DELETE FROM client_rules")
	p.CheckStartFails(t, 1, file, "the route /admin")
}

// statusFor returns the status that a client gets for a path, or 0 if it gets no response.
func statusFor(p *harness.POP, client, path string) (status int) {
	c, err := net.Dial("tcp", p.Listen)
	if err != nil {
		return 0
	}
	defer c.Close()
	_ = c.SetDeadline(time.Now().Add(harness.WaitTimeout))
	fmt.Fprintf(c, "%sGET %s HTTP/1.1\r\nHost: example.com\r\n\r\n", harness.ProxyHeader(1, client), path)
	_, _ = fmt.Fscanf(c, "HTTP/1.1 %d", &status)
	return status
}

// TestCountryFile: a POP uses the configured country database. It loads a new
// file by itself or on SIGHUP, and keeps the old data if the file is invalid.
func TestCountryFile(t *testing.T) {
	needs.Declare(t, needs.Time)
	p := harness.NewPOP(t, append(harness.TrustProxyHeaders, harness.NoAffinity, "EDGEPROXY_REGION=us")...)
	file := p.Dir + "/geo.mmdb"
	p.Env = append(p.Env, "EDGEPROXY_GEOIP_PATH="+file)
	harness.Overwrite(t, file, countryFile(t, 6, "BR"))
	p.Seed(t, harness.StartBackends(t, "sa", "eu", "ap", "us")...)
	p.Start(t)
	follows := func(from, want string) {
		t.Helper()
		if err := p.CheckBackend(from, want); err != nil {
			t.Error(err)
		}
	}
	follows("193.99.144.80", "sa-1")
	follows("2a01:4f8::1", "sa-1")
	follows("8.8.8.8", "us-1") // not in the file
	if st := p.Status(t); st.Geo.Source != file || st.Geo.Built.Year() != 2026 {
		t.Errorf("status says %+v", st.Geo)
	}

	harness.Overwrite(t, file+".new", countryFile(t, 6, "JP"))
	harness.Rename(t, file+".new", file)
	p.Reload(t, "configuration reloaded")
	follows("193.99.144.80", "ap-1")

	for i, broken := range [][]byte{damagedCopy(countryFile(t, 6, "BR")), []byte("hello"), nil} {
		harness.Overwrite(t, file, broken)
		p.Reload(t, `"level":"error"`, "cannot load the new country database", file)
		follows("193.99.144.80", "ap-1")
		if n := p.Metric(t, "edgeproxy_geo_reload_ok"); n != 0 {
			t.Errorf("broken file %d: the metric says the reload went well", i)
		}
	}
	harness.Overwrite(t, file+".new", countryFile(t, 6, "DE"))
	harness.Rename(t, file+".new", file)
	harness.Eventually(t, harness.WaitTimeout, func() error { return p.CheckBackend("193.99.144.80", "eu-1") }) // without SIGHUP
	p.ExpectLog(t, "country database loaded", file)
	if n := p.Metric(t, "edgeproxy_geo_reload_ok"); n != 1 {
		t.Error("the metric says the reload failed")
	}
}

// TestIPv4CountryFile: with a country database for IPv4 only, the embedded one
// places IPv6 clients.
func TestIPv4CountryFile(t *testing.T) {
	needs.Declare(t, needs.Time)
	p := harness.NewPOP(t, append(harness.TrustProxyHeaders, harness.NoAffinity, "EDGEPROXY_REGION=us")...)
	file := p.Dir + "/geo.mmdb"
	harness.Overwrite(t, file, countryFile(t, 4, "BR"))
	p.Env = append(p.Env, "EDGEPROXY_GEOIP_PATH="+file)
	p.Seed(t, harness.StartBackends(t, "sa", "us")...)
	p.Start(t)
	for from, want := range map[string]string{"193.99.144.80": "sa-1", "::ffff:193.99.144.80": "sa-1", "2a01:4f8::1": "us-1", "2001:12ff::10": "sa-1"} {
		v, err := p.DialBackendWith(harness.ProxyHeader(1, from))
		if err != nil {
			t.Error(err)
			continue
		}
		if v.Backend != want {
			t.Errorf("%s went to %s, want %s", from, v.Backend, want)
		}
		v.Close()
	}
	p.ExpectLog(t, "the country database has only IPv4 addresses")
}
