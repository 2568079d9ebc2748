// Package edgeproxy_test keeps the layers of the house: which package may
// import which, what the pure ones may not touch, and that each says what it is.
package edgeproxy_test

import (
	"encoding/json"
	"errors"
	"go/ast"
	"go/parser"
	"go/token"
	"io"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

const module = "github.com/edgeproxy/edgeproxy"

// room is one package: what it may import of ours and of third parties.
// Standard library only, where libraries is empty.
type room struct {
	ours      []string
	libraries []string
	pure      bool // computes only: no clock, socket, file, log or random source of its own
}

// rooms is the house, from the ground up; see the map in CONTRIBUTING.md.
var rooms = map[string]room{
	"geo":                  {pure: true},
	"mesh":                 {ours: []string{"geo"}, pure: true},
	"mesh/feed":            {pure: true},
	"proxy/route":          {ours: []string{"geo", "mesh"}, pure: true},
	"proxy/route/rights":   {ours: []string{"internal/varint"}, pure: true},
	"proxy/reactor":        {pure: true},
	"proxy/guard":          {pure: true},
	"proxy/access":         {ours: []string{"mesh"}, pure: true},
	"proxy/sni":            {pure: true},
	"proxy/certs":          {ours: []string{"internal/ticks"}, libraries: []string{"github.com/rs/zerolog"}},
	"geo/mmdb":             {ours: []string{"geo"}, libraries: []string{"github.com/oschwald/maxminddb-golang/v2"}},
	"crdt":                 {ours: []string{"internal/varint"}, pure: true},
	"capacity":             {pure: true},
	"history":              {ours: []string{"crdt"}, pure: true},
	"crdt/sqlite":          {ours: []string{"crdt", "history", "internal/progress", "internal/wakeup"}, libraries: []string{"github.com/mattn/go-sqlite3", "modernc.org/sqlite", "golang.org/x/sys"}},
	"gossip":               {ours: []string{"crdt", "gossip/identity", "gossip/overlay", "internal/progress", "internal/varint", "internal/wakeup"}, libraries: []string{"github.com/rs/zerolog", "golang.org/x/sync"}},
	"gossip/identity":      {ours: []string{"internal/atomicfile"}, libraries: []string{"filippo.io/age", "golang.org/x/crypto"}},
	"gossip/membership":    {ours: []string{"internal/atomicfile", "internal/wakeup"}, libraries: []string{"github.com/hashicorp/serf", "github.com/hashicorp/memberlist", "github.com/rs/zerolog", "golang.org/x/sync"}},
	"gossip/overlay":       {pure: true},
	"gossip/memnet":        {libraries: []string{"github.com/hashicorp/memberlist"}},
	"gossip/simulation":    {}, // tests only: those may import what they like
	"config":               {ours: []string{"mesh"}, libraries: []string{"github.com/spf13/pflag", "github.com/knadh/koanf", "go.yaml.in/yaml/v3"}},
	"health":               {ours: []string{"geo", "mesh"}, pure: true},
	"health/checker":       {ours: []string{"health", "internal/exhausted", "internal/wakeup", "mesh"}, libraries: []string{"github.com/rs/zerolog", "golang.org/x/sys"}},
	"proxy":                {ours: []string{"geo", "internal/descriptor", "internal/exhausted", "internal/ticks", "mesh", "proxy/access", "proxy/guard", "proxy/reactor", "proxy/route", "proxy/sni"}, libraries: []string{"github.com/rs/zerolog", "github.com/pires/go-proxyproto", "golang.org/x/sync", "golang.org/x/sys"}},
	"wg":                   {pure: true},
	"wg/device":            {ours: []string{"internal/wakeup", "wg"}, libraries: []string{"golang.zx2c4.com/wireguard", "gvisor.dev/gvisor", "github.com/vishvananda/netlink", "github.com/rs/zerolog", "golang.org/x/net", "golang.org/x/sys"}},
	"dns":                  {ours: []string{"geo", "mesh", "proxy/route"}, libraries: []string{"github.com/miekg/dns", "github.com/rs/zerolog", "golang.org/x/net", "golang.org/x/sync"}},
	"acme":                 {ours: []string{"gossip/identity", "internal/ticks", "mesh", "proxy/certs"}, libraries: []string{"github.com/mholt/acmez/v3", "github.com/rs/zerolog"}},
	"anycast":              {libraries: []string{"github.com/vishvananda/netlink", "golang.org/x/sys"}},
	"frontdoor":            {ours: []string{"geo"}, pure: true},
	"tunnel":               {libraries: []string{"github.com/libp2p/go-yamux/v5", "github.com/rs/zerolog", "golang.org/x/sys"}},
	"api":                  {ours: []string{"history", "mesh", "proxy/route"}, libraries: []string{"github.com/rs/zerolog"}},
	"agent":                {ours: []string{"api", "health", "health/checker", "mesh"}, libraries: []string{"github.com/rs/zerolog"}},
	"webpage":              {},
	"internal/atomicfile":  {},
	"internal/exhausted":   {},
	"internal/descriptor":  {libraries: []string{"golang.org/x/sys"}},
	"internal/handover":    {libraries: []string{"github.com/coreos/go-systemd/v22"}},
	"internal/progress":    {pure: true},
	"internal/retest":      {},
	"internal/ticks":       {},
	"internal/tempdir":     {libraries: []string{"golang.org/x/sys"}},
	"internal/testhost":    {},
	"internal/varint":      {pure: true},
	"internal/wakeup":      {pure: true},
	"internal/listenaddr":  {},
	"internal/shellword":   {pure: true},
	"internal/mockbackend": {libraries: []string{"golang.org/x/sync"}},
	"node": {
		ours:      []string{"acme", "anycast", "api", "config", "crdt/sqlite", "dns", "frontdoor", "geo", "geo/mmdb", "gossip", "gossip/membership", "history", "internal/atomicfile", "internal/descriptor", "internal/handover", "internal/progress", "internal/shellword", "mesh", "node/internal/admin", "node/internal/announcer", "node/internal/backup", "node/internal/certificates", "node/internal/changes", "node/internal/clientrules", "node/internal/connections", "node/internal/datalayer", "node/internal/dnsserver", "node/internal/draining", "node/internal/events", "node/internal/filecheck", "node/internal/health", "node/internal/installation", "node/internal/listeners", "node/internal/lock", "node/internal/loopguard", "node/internal/losses", "node/internal/meshview", "node/internal/metrics", "node/internal/peers", "node/internal/permits", "node/internal/pops", "node/internal/poptags", "node/internal/queries", "node/internal/readiness", "node/internal/registry", "node/internal/replication", "node/internal/services", "node/internal/settings", "node/internal/snapshot", "node/internal/sockets", "node/internal/tokens", "node/internal/tunnels", "node/internal/upgrade", "node/internal/warnings", "node/internal/watchdog", "node/internal/wgoverlay", "proxy", "proxy/route", "webpage", "wg/device"},
		libraries: []string{"github.com/rs/zerolog", "golang.org/x/sync", "github.com/prometheus/client_golang", "github.com/coreos/go-systemd", "golang.org/x/sys"},
	},
	"node/lab": {
		ours:      []string{"api", "config", "crdt/sqlite", "geo", "geo/mmdb", "internal/mockbackend", "node"}, // crdt/sqlite: the name of the SQL driver, for writes from outside
		libraries: []string{"github.com/rs/zerolog", "github.com/pires/go-proxyproto"},
	},
	"node/internal/admin":          {ours: []string{"api", "crdt/sqlite", "geo", "geo/mmdb", "internal/ticks", "mesh", "node/internal/backendrows", "node/internal/health", "node/internal/listeners", "node/internal/loopguard", "node/internal/poptags", "node/internal/registry", "node/internal/services", "node/internal/warnings", "proxy/route"}, libraries: []string{"github.com/rs/zerolog"}},
	"node/internal/announcer":      {ours: []string{"frontdoor", "internal/ticks"}, libraries: []string{"github.com/rs/zerolog"}},
	"node/internal/backendrows":    {ours: []string{"api", "crdt/sqlite", "mesh"}},
	"node/internal/backup":         {ours: []string{"crdt/sqlite", "internal/atomicfile", "mesh", "node/internal/lock", "node/internal/snapshot"}},
	"node/internal/certificates":   {ours: []string{"acme", "api", "crdt/sqlite", "internal/listenaddr", "internal/ticks", "mesh", "proxy/certs", "proxy/route"}, libraries: []string{"github.com/rs/zerolog", "golang.org/x/sys"}},
	"node/internal/changes":        {ours: []string{"api", "crdt", "crdt/sqlite", "history"}},
	"node/internal/clientrules":    {ours: []string{"api", "crdt/sqlite", "history", "mesh", "proxy", "proxy/access", "proxy/route"}},
	"node/internal/connections":    {ours: []string{"api", "internal/ticks", "mesh", "node/internal/draining", "proxy", "proxy/route"}, libraries: []string{"github.com/rs/zerolog"}},
	"node/internal/datalayer":      {ours: []string{"api", "crdt/sqlite", "mesh", "node/internal/peers", "node/internal/registry", "node/internal/replication", "node/internal/snapshot"}},
	"node/internal/dnsserver":      {ours: []string{"api", "crdt/sqlite", "dns", "frontdoor", "geo", "geo/mmdb", "internal/descriptor", "internal/ticks", "mesh", "proxy/route"}, libraries: []string{"github.com/rs/zerolog"}},
	"node/internal/draining":       {ours: []string{"internal/descriptor"}},
	"node/internal/events":         {ours: []string{"api", "internal/ticks", "mesh", "mesh/feed", "proxy/route"}},
	"node/internal/expiry":         {ours: []string{"mesh"}, pure: true},
	"node/internal/filecheck":      {ours: []string{"config", "crdt/sqlite", "geo", "geo/mmdb", "node/internal/listeners", "node/internal/settings", "node/internal/snapshot", "node/internal/wgoverlay"}},
	"node/internal/health":         {ours: []string{"api", "gossip", "health", "health/checker", "internal/ticks", "internal/wakeup", "mesh", "proxy/route"}, libraries: []string{"github.com/rs/zerolog"}},
	"node/internal/installation":   {ours: []string{"config", "crdt/sqlite", "internal/atomicfile", "node/internal/peers"}, libraries: []string{"github.com/rs/zerolog"}},
	"node/internal/listeners":      {ours: []string{"config", "internal/listenaddr", "internal/ticks", "internal/wakeup", "mesh", "proxy", "proxy/route"}, libraries: []string{"github.com/rs/zerolog"}},
	"node/internal/lock":           {},
	"node/internal/loopguard":      {ours: []string{"mesh"}},
	"node/internal/losses":         {ours: []string{"api", "capacity", "crdt", "crdt/sqlite", "history", "mesh", "proxy", "proxy/route"}, libraries: []string{"github.com/rs/zerolog"}},
	"node/internal/meshview":       {ours: []string{"acme", "api", "config", "crdt/sqlite", "dns", "frontdoor", "geo", "gossip/membership", "mesh", "node/internal/announcer", "node/internal/certificates", "node/internal/dnsserver", "node/internal/health", "node/internal/pops", "node/internal/poptags", "node/internal/replication", "node/internal/tunnels", "node/internal/wgoverlay", "proxy/route", "proxy/route/rights"}},
	"node/internal/metrics":        {ours: []string{"api", "crdt/sqlite", "dns", "geo/mmdb", "gossip", "gossip/membership", "mesh", "node/internal/announcer", "node/internal/certificates", "node/internal/dnsserver", "node/internal/events", "node/internal/health", "node/internal/losses", "node/internal/permits", "node/internal/registry", "node/internal/replication", "node/internal/tunnels", "node/internal/wgoverlay", "proxy", "proxy/route"}, libraries: []string{"github.com/rs/zerolog", "github.com/prometheus/client_golang"}},
	"node/internal/peers":          {ours: []string{"crdt/sqlite", "gossip", "internal/shellword", "internal/wakeup"}, libraries: []string{"github.com/rs/zerolog"}},
	"node/internal/permits":        {ours: []string{"internal/ticks", "internal/wakeup", "proxy/route", "proxy/route/rights"}},
	"node/internal/pops":           {ours: []string{"api", "crdt/sqlite", "frontdoor", "internal/shellword", "mesh", "node/internal/warnings", "proxy/route"}, libraries: []string{"github.com/rs/zerolog"}},
	"node/internal/poptags":        {ours: []string{"geo", "gossip", "gossip/membership", "mesh", "node/internal/loopguard", "node/internal/wgoverlay", "wg"}, pure: true},
	"node/internal/queries":        {ours: []string{"api", "crdt/sqlite"}, libraries: []string{"github.com/rs/zerolog"}},
	"node/internal/readiness":      {ours: []string{"frontdoor", "internal/ticks", "node/internal/datalayer", "node/internal/pops", "node/internal/watchdog"}},
	"node/internal/registry":       {ours: []string{"api", "crdt/sqlite", "history", "internal/ticks", "mesh", "node/internal/backendrows", "node/internal/expiry", "node/internal/loopguard", "node/internal/snapshot", "proxy/route"}, libraries: []string{"github.com/rs/zerolog"}},
	"node/internal/replication":    {ours: []string{"api", "config", "crdt", "crdt/sqlite", "frontdoor", "geo", "gossip", "gossip/identity", "gossip/membership", "internal/atomicfile", "internal/progress", "internal/ticks", "internal/wakeup", "mesh", "node/internal/announcer", "node/internal/clientrules", "node/internal/health", "node/internal/listeners", "node/internal/loopguard", "node/internal/peers", "node/internal/poptags", "node/internal/snapshot", "node/internal/wgoverlay", "proxy/route"}, libraries: []string{"github.com/rs/zerolog"}},
	"node/internal/services":       {ours: []string{"api", "crdt/sqlite", "mesh", "node/internal/listeners", "proxy/route"}},
	"node/internal/settings":       {ours: []string{"config", "geo", "mesh", "proxy", "proxy/guard", "proxy/route"}},
	"node/internal/snapshot":       {ours: []string{"crdt/sqlite", "geo", "internal/progress", "internal/ticks", "internal/wakeup", "mesh"}, libraries: []string{"github.com/rs/zerolog"}},
	"node/internal/sockets":        {ours: []string{"config", "internal/handover", "node/internal/dnsserver", "node/internal/listeners", "node/internal/upgrade"}, libraries: []string{"github.com/rs/zerolog"}},
	"node/internal/tokens":         {ours: []string{"api", "crdt/sqlite", "mesh", "proxy/route"}},
	"node/internal/tunnels":        {ours: []string{"api", "internal/shellword", "internal/ticks", "mesh", "node/internal/warnings", "proxy/route", "tunnel"}, libraries: []string{"github.com/rs/zerolog"}},
	"node/internal/upgrade":        {ours: []string{"api", "internal/handover", "internal/listenaddr", "proxy/route"}, libraries: []string{"github.com/rs/zerolog"}},
	"node/internal/warnings":       {ours: []string{"api", "frontdoor", "geo", "internal/shellword", "mesh", "node/internal/health", "proxy/route"}},
	"node/internal/watchdog":       {ours: []string{"internal/progress", "internal/ticks"}, libraries: []string{"github.com/coreos/go-systemd", "github.com/rs/zerolog"}},
	"node/internal/wgoverlay":      {ours: []string{"api", "config", "crdt/sqlite", "gossip/identity", "internal/atomicfile", "internal/ticks", "internal/wakeup", "mesh", "proxy/route", "wg", "wg/device"}, libraries: []string{"github.com/rs/zerolog"}},
	"cmd/edgeproxy/internal/setup": {ours: []string{"config", "gossip/identity", "gossip/membership", "internal/atomicfile"}, libraries: []string{"github.com/hashicorp/memberlist"}},
	"cmd/edgeproxy":                {ours: []string{"agent", "api", "cmd/edgeproxy/internal/setup", "config", "crdt/sqlite", "history", "internal/atomicfile", "internal/handover", "internal/shellword", "mesh", "node", "node/lab", "proxy/route"}, libraries: []string{"*"}},
	"cmd/mock-backend":             {ours: []string{"internal/mockbackend"}},
	"bench/internal/child":         {libraries: []string{"golang.org/x/sys"}},
	"bench/internal/figures":       {},
	"bench":                        {ours: []string{"bench/internal/child", "bench/internal/figures", "crdt/sqlite", "internal/mockbackend"}, libraries: []string{"golang.org/x/sync", "golang.org/x/sys"}},
	"bench/balance":                {ours: []string{"geo", "mesh", "proxy/route", "proxy/route/rights"}},
	"bench/mesh":                   {ours: []string{"crdt", "geo", "gossip/overlay"}},
	"bench/overlay":                {ours: []string{"bench/internal/child", "bench/internal/figures", "wg", "wg/device"}, libraries: []string{"golang.zx2c4.com/wireguard", "github.com/rs/zerolog", "golang.org/x/sys"}},
	"cluster-tests":                {libraries: []string{"*"}},
}

// impure is what a pure package must take as an argument instead.
var impure = []string{"net", "net/http", "os", "os/exec", "log", "log/slog", "database/sql", "math/rand", "math/rand/v2", "crypto/rand", "syscall"}

type listed struct {
	ImportPath string
	Dir        string
	Imports    []string
	GoFiles    []string
}

func packages(t *testing.T) []listed {
	t.Helper()
	out, err := exec.Command("go", "list", "-json", "./...").Output()
	if err != nil {
		t.Fatalf("go list: %v", err)
	}
	var all []listed
	for d := json.NewDecoder(strings.NewReader(string(out))); ; {
		var p listed
		if err := d.Decode(&p); errors.Is(err, io.EOF) {
			return all
		} else if err != nil {
			t.Fatal(err)
		}
		if len(p.GoFiles) > 0 {
			all = append(all, p)
		}
	}
}

func TestImportsPointDown(t *testing.T) {
	for _, p := range packages(t) {
		name := strings.TrimPrefix(p.ImportPath, module+"/")
		r, ok := rooms[name]
		if !ok {
			t.Errorf("%s has no room: say in arch_test.go what it may import, and in CONTRIBUTING.md what it is for", name)
			continue
		}
		for _, imp := range p.Imports {
			if why := r.refuses(imp); why != "" {
				t.Errorf("%s imports %s: %s", name, imp, why)
			}
		}
	}
}

func (r room) refuses(imp string) string {
	if ours, ok := strings.CutPrefix(imp, module+"/"); ok {
		if !slices.Contains(r.ours, ours) {
			return "arrows point down only; join the two in package node"
		}
		return ""
	}
	if first, _, _ := strings.Cut(imp, "/"); !strings.Contains(first, ".") {
		if r.pure && slices.Contains(impure, imp) {
			return "the package is pure; take what it gives as an argument"
		}
		return ""
	}
	for _, lib := range r.libraries {
		if lib == "*" || imp == lib || strings.HasPrefix(imp, lib+"/") {
			return ""
		}
	}
	return "this library has no business here; if it does, give it a reason in arch_test.go"
}

func TestPurePackagesReadNoClock(t *testing.T) {
	for _, p := range packages(t) {
		if !rooms[strings.TrimPrefix(p.ImportPath, module+"/")].pure {
			continue
		}
		for _, name := range p.GoFiles {
			fset := token.NewFileSet()
			f, err := parser.ParseFile(fset, filepath.Join(p.Dir, name), nil, 0)
			if err != nil {
				t.Fatal(err)
			}
			ast.Inspect(f, func(n ast.Node) bool {
				sel, ok := n.(*ast.SelectorExpr)
				if !ok {
					return true
				}
				if x, ok := sel.X.(*ast.Ident); ok && x.Name == "time" && slices.Contains([]string{"Now", "Since", "Until", "Sleep", "After", "NewTimer", "NewTicker", "AfterFunc", "Tick"}, sel.Sel.Name) {
					t.Errorf("%s: time.%s in a pure package: take the time as an argument", fset.Position(n.Pos()), sel.Sel.Name)
				}
				return true
			})
		}
	}
}

func TestEveryPackageSaysWhatItIsOnce(t *testing.T) {
	for _, p := range packages(t) {
		var with []string
		for _, name := range p.GoFiles {
			f, err := parser.ParseFile(token.NewFileSet(), filepath.Join(p.Dir, name), nil, parser.PackageClauseOnly|parser.ParseComments)
			if err != nil {
				t.Fatal(err)
			}
			if f.Doc != nil {
				with = append(with, name)
			}
		}
		if len(with) != 1 {
			t.Errorf("%s: package comment in %v, want it in exactly one file", p.ImportPath, with)
		}
	}
}
