package names

import (
	"strings"
	"testing"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

// TestDNSRecordCommands: records are added once, listed and removed. Mistakes get an error or a warning.
func TestDNSRecordCommands(t *testing.T) {
	needs.Declare(t, needs.Time)
	p := harness.NewPOP(t, harness.WithDNS, "EDGEPROXY_PUBLIC_ZONE=example.com")
	p.Start(t)
	for _, step := range []struct {
		command string
		fails   bool
		want    string
	}{
		{"add Example.com. mx 10 Mail.Example.net", false, "10 mail.example.net."},
		{"add @ MX 10 mail.example.net.", false, "10 mail.example.net."},
		{"add @ MX 20 backup", false, "20 backup"},
		{"add @ MX mail.example.net", true, `use the form "10 mail.example.net"`},
		{"add @ CNAME host.example.net", true, "use ALIAS"},
		{"add a.*.b A 192.0.2.1", true, "such as www or *.shop"},
		{"add @ TXT " + strings.Repeat("x", 4001), true, "must have 1 to 4000"},
		{"add db A 10.0.0.5", false, "private address"},
		{"add db CNAME host.example.net", true, "edgeproxy dns record remove 'db' A"},
		{"remove a.*.b MX", true, "no such record"},
		{"remove @ MX 10 mail.example.net", false, "10 mail.example.net."},
		{"remove @ MX 10 mail.example.net", true, "no such record"},
		{"remove db.example.com a", false, "10.0.0.5 edgeproxy: warning: the DNS name db loses its last address record"},
		{"add shop ALIAS none", false, "warning: the DNS name shop points to the app none, which does not exist"},
		{"remove shop ALIAS", false, "shop ALIAS none"},
		{"list", false, "NAME TYPE VALUE @ MX 20 backup"},
	} {
		code, out, errOut := p.Run(t, append([]string{"dns", "record", "--api", p.API}, strings.Fields(step.command)...)...)
		if got := strings.Join(strings.Fields(out+errOut), " "); (code != 0) != step.fails || !strings.Contains(got, step.want) {
			t.Errorf("%.60s: exit code %d, %q; want %q", step.command, code, got, step.want)
		}
	}
}
