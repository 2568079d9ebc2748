//go:build slow

package lifecycle

import (
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"golang.org/x/sync/errgroup"
)

// optionChange sets an option of services to a value, and then back.
type optionChange struct {
	flag     string
	to, back string
	with     string   // a further flag, which stays
	apps     []string // nil: all services

	// wait waits for what follows from the new value, if that takes longer than the row.
	wait func(*deployment)
}

// unusedApp has a service without clients, for the options whose purpose is to keep clients out.
const unusedApp = "unused"

var httpApps = []string{"http", "httplink"}

// optionChanges has a change for each flag of "service set". No client has a reason to fail with
// any of these values.
var optionChanges = []optionChange{
	{flag: "affinity-ttl", to: "60", back: "-1"},
	{flag: "affinity-key", to: "address", back: "none"},
	{flag: "checks", to: "strict", back: ""},
	{flag: "checks", to: "primary", back: "", apps: []string{"tcp", "http"}},
	{flag: "fallback", to: "standby", back: ""},
	{flag: "to", to: "tcp=50,next=50", back: "", apps: []string{"tcp"}},
	{flag: "to", to: "http=1,next=99", back: "", apps: []string{"http"}},
	{flag: "match", to: "http if method GET,next if header X-Canary --to=http=100,next=0", back: " --to=", apps: []string{"http"}},
	{flag: "connect-timeout", to: "4s", back: "0"},
	{flag: "access-log", to: "true", back: "false"},
	{flag: "early-data", to: "true", back: "false"},
	{flag: "end-connections", to: "down,drained", back: ""},
	{flag: "hard", to: "1000", back: "0"},
	{flag: "health-check", to: "tcp interval=1s", back: ""},
	{flag: "idle-timeout", to: "10m", back: "0"},
	{flag: "max-connections", to: "1000", back: "0"},
	{flag: "panic-threshold", to: "50", back: "-1"},
	{flag: "proxy-protocol", to: "v2", back: "off"},
	{flag: "soft", to: "50", back: "0"},
	{flag: "private", to: "true", back: "false", apps: []string{unusedApp}},
	{flag: "http", to: "h2c", back: "1.1", apps: httpApps},
	{flag: "keep-alive", to: "5s", back: "0s", apps: httpApps},
	{flag: "plain", to: "serve", back: "redirect", apps: httpApps},
	{flag: "replay", to: "true", back: "false", apps: httpApps},
	{flag: "replay-from", to: "http", back: "", apps: []string{"httplink", unusedApp}},
	{flag: "buffer", to: "true", back: "false", apps: httpApps},
	{flag: "compress", to: "true", back: "false", apps: httpApps},
	{flag: "cache", to: "true", back: "false", apps: httpApps},
	{flag: "early-hints", to: "true --cache", back: "false --cache=false", apps: httpApps},
	{flag: "affinity-cookie", to: "true", back: "false", apps: httpApps},
	{flag: "free-streams", to: "true", back: "false", apps: httpApps},
	{flag: "reuse", to: "never", back: "", apps: httpApps},
	{flag: "answer-timeout", to: "1m", back: "0", apps: httpApps},
	{flag: "retry", to: "true", back: "false", apps: httpApps},
	{flag: "stateless", to: "true", back: "false", apps: httpApps},
	{flag: "long-jobs", to: "true", back: "false", apps: httpApps},
	{flag: "regional-queues", to: "true", back: "false", apps: httpApps},
	{flag: "queue-timeout", to: "30s", back: "0", apps: httpApps},
	{flag: "website", to: "false", back: "true", apps: []string{"website"}},
	{flag: "routed", to: "true", back: "false", apps: []string{unusedApp}},
	{flag: "maintenance", to: "true", back: "false", with: "--maintenance-except=all", apps: httpApps},
	{flag: "maintenance-except", to: "DE", back: "", apps: httpApps},
	{flag: "error-page", to: "/etc/hosts", back: "", apps: httpApps},
	{flag: "host", to: httpLinkName + ",*.example.org", back: httpLinkName, apps: []string{"httplink"}},
	{flag: "alpn", to: "h2,http/1.1", back: "", apps: []string{"ordered", "files"}},
	{flag: "listen", to: ":5432,:5433", back: ":5432", apps: []string{"tcp"}},
	{flag: "listen", to: ":8443,:443", back: ":443", apps: []string{"passthrough", "ordered", "files"}},
	{flag: "mode", to: "tls-terminate", back: "tls-passthrough", apps: []string{"passthrough"}},
	{flag: "mode", to: "tls-passthrough", back: "tls-terminate", apps: []string{"files"}},
	{flag: "cert", to: "acme", back: "", apps: []string{"files"}},
	{flag: "sni", to: passthroughName + ",*.example.net", back: passthroughName, apps: []string{"passthrough"}},
	{flag: "sni", to: orderedName + ",shop.example.com", back: orderedName, apps: []string{"ordered"}, wait: certificateFor("shop.example.com")},
	{flag: "sni", to: orderedName + "," + nameWithoutAddress, back: orderedName, apps: []string{"ordered"}},
}

// certificateFor waits until all POPs serve an ordered certificate for a name.
func certificateFor(name string) func(*deployment) {
	return func(d *deployment) {
		d.waitForAll(func(p *pop) error {
			_, err := d.authority.CertSerial(d.addr(p, "443"), name)
			return err
		})
	}
}

func changeEachOption(d *deployment) {
	checkEachFlagIsChanged(d)
	d.run("service", "add", unusedApp)
	for _, c := range optionChanges {
		c.set(d, c.to)
		if c.wait != nil {
			c.wait(d)
		}
		d.end()
		c.set(d, c.back)
		d.end()
	}
	d.run("service", "remove", unusedApp)
}

// notOptions are the flags of "service set" that store no option of their own.
var notOptions = []string{"force", "wait", "default", "add-host", "remove-host"}

// checkEachFlagIsChanged fails the test if "service set" has a flag that optionChanges lacks.
func checkEachFlagIsChanged(d *deployment) {
	own, _, _ := strings.Cut(d.pops[0].MustRun(d.t, "service", "set", "--help=all"), "Global Flags:")
	flags := regexp.MustCompile(`(?m)^ {1,6}--([a-z-]+)`).FindAllStringSubmatch(own, -1) // descriptions are indented further
	if len(flags) == 0 {
		d.t.Errorf("found no flags in the help of service set:\n%s", own)
	}
	for _, flag := range flags {
		if name := flag[1]; !slices.Contains(notOptions, name) && !slices.ContainsFunc(optionChanges, func(c optionChange) bool { return c.flag == name }) {
			d.t.Errorf("optionChanges has no change of --%s", name)
		}
	}
}

// set gives the option a value, and waits until all POPs have it.
func (c optionChange) set(d *deployment, value string) {
	arg := "--" + c.flag + "=" + value
	d.beginChange(c.apps, append([]string{arg}, c.apps...)...)
	before, err := serviceOptions(d.pops[0])
	if err != nil {
		d.t.Fatal(err)
	}
	args := strings.Split(strings.ReplaceAll(arg, " --", "\n--"), "\n") // a value may end with a flag that it needs
	var commands errgroup.Group
	for app := range before {
		if c.apps == nil || slices.Contains(c.apps, app) {
			commands.Go(func() error {
				return d.pops[0].RunCommand(slices.Concat([]string{"service", "set", app}, args, strings.Fields(c.with))...)
			})
		}
	}
	if err := commands.Wait(); err != nil {
		d.t.Fatal(err)
	}
	want, err := serviceOptions(d.pops[0])
	if err != nil || maps.Equal(want, before) {
		d.t.Fatalf("%s has changed nothing: %v, %v", arg, want, err)
	}
	d.waitForAll(func(p *pop) error {
		got, err := serviceOptions(p)
		if err == nil && !maps.Equal(got, want) {
			err = fmt.Errorf("services are %v, want %v", got, want)
		}
		return err
	})
}

// serviceOptions returns the options that a POP has for each service, as text.
func serviceOptions(p *pop) (map[string]string, error) {
	list, err := harness.GetJSON[struct{ Services []map[string]any }](p.POP, "services")
	options := map[string]string{}
	for _, s := range list.Services {
		for _, state := range []string{"backends", "up", "connections", "faults", "cert_until"} {
			delete(s, state)
		}
		options[fmt.Sprint(s["app"])] = fmt.Sprint(s)
	}
	return options, err
}
