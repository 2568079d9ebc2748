package expose

import (
	"cmp"
	"encoding/json"
	"fmt"
	"hash/crc32"
	"net"
	"slices"
	"strings"

	"al.essio.dev/pkg/shellescape"
	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/geo"
	"github.com/edgeproxy/edgeproxy/internal/netx"
	"github.com/edgeproxy/edgeproxy/mesh"
)

// Plan is the change that a request needs.
type Plan struct {
	Site     api.Service
	IsNew    bool   // File adds the site
	Backend  string // its ID
	File     []byte // for apply; nil: the mesh has the site and the backend
	Warnings []string

	request Request
	rows    Rows
}

// NewPlan returns an error if the request could mean several changes to an existing site.
func NewPlan(r Request, rows Rows) (p *Plan, err error) {
	p = &Plan{request: r, rows: rows, Site: api.Service{SNI: r.Hosts, Cert: r.cert(), Listen: r.Listen}}
	if len(r.Listen) == 0 {
		p.Site.Listen = []string{":443"}
	}
	if i := p.findSite(); i >= 0 {
		p.Site = rows.Services[i]
	} else {
		p.Site.App, p.IsNew = unused(appName(slices.Min(r.Hosts)), rows.usesApp), true
	}
	p.Backend = unused(p.Site.App+"-"+rows.Status.Node, rows.usesID)
	if p.IsNew {
		err = p.checkNewSite()
	} else {
		err = p.checkSite()
	}
	if err != nil {
		return nil, err
	}
	backends := rows.backendsOf(p.Site.App)
	if i := slices.IndexFunc(backends, p.isRequested); i >= 0 {
		p.Backend = backends[i].ID
		p.warnOfIPv6()
		return p, nil
	}
	if err := p.checkBackends(backends); err != nil {
		return nil, err
	}
	if err := p.checkStartPage(); err != nil {
		return nil, err
	}
	p.warnOfIPv6()
	p.File, err = p.file(r.SPA || slices.ContainsFunc(backends, func(b api.Backend) bool { return b.SPA }))
	return p, err
}

// findSite returns the index of the service that has a requested host at the requested port, or -1. Without --listen,
// a web site at another port counts too.
func (p *Plan) findSite() int {
	found := -1
	for i, s := range p.rows.Services {
		switch {
		case len(p.hostsBeyond(s)) == len(p.request.Hosts):
		case p.sharesPort(s):
			return i
		case len(p.request.Listen) == 0 && s.HTTP != "" && len(s.Listen) > 0:
			found = i
		}
	}
	return found
}

// hostsBeyond returns the requested hosts that a service lacks.
func (p *Plan) hostsBeyond(s api.Service) []string {
	return slices.DeleteFunc(slices.Clone(p.request.Hosts), func(host string) bool { return slices.Contains(s.SNI, host) })
}

func (p *Plan) sharesPort(s api.Service) bool {
	return slices.ContainsFunc(s.Listen, func(addr string) bool { return netx.Port(addr) == netx.Port(p.Site.Listen[0]) })
}

// appName returns a DNS label for a host name, with room for a number.
func appName(host string) string {
	name := strings.NewReplacer(".", "-", anyHost, "site").Replace(host)
	if len(name) > 59 {
		return fmt.Sprintf("%.50s-%08x", name, crc32.ChecksumIEEE([]byte(host)))
	}
	return name
}

// unused returns base, with a number if it is in use.
func unused(base string, isUsed func(string) bool) string {
	name := base
	for n := 2; isUsed(name); n++ {
		name = fmt.Sprint(base, "-", n)
	}
	return name
}

func (p *Plan) warnf(format string, args ...any) {
	if text := fmt.Sprintf(format, args...); !slices.Contains(p.Warnings, text) { // the replicas of a row cause the same one
		p.Warnings = append(p.Warnings, text)
	}
}

// checkNewSite returns an error if the site may exist unseen, or would serve a guarded app without its restrictions.
func (p *Plan) checkNewSite() error {
	add := p.addSiteCommand()
	if p.rows.isCutOff() {
		return p.refuse("may exist at the other POPs, and this one reaches none; to add it all the same", add, p.addCommand(p.Site.App))
	}
	for _, b := range p.rows.Backends {
		if b.State == "deleted" || !p.isRequested(b) {
			continue
		}
		if guard := p.rows.guardOf(b.App); guard != "" {
			return p.refuse("would serve the backend "+b.ID+" without the restrictions of "+guard+"; if you want that", add, p.addCommand(p.Site.App))
		}
		p.warnOfSharedBackend(b)
	}
	p.warnOfWildcards()
	return nil
}

// warnOfSharedBackend warns that b has the requested address or directory too.
func (p *Plan) warnOfSharedBackend(b api.Backend) {
	source := cmp.Or(b.Files, b.Addr)
	if i := slices.IndexFunc(p.rows.Services, func(s api.Service) bool { return leadsTo(s, b.App) }); i >= 0 {
		p.warnf(`service %s also uses %s; for one site with several names, use "service set --add-host"`, p.rows.Services[i].App, source)
		return
	}
	p.warnf("backend %s also uses %s; if you no longer need it:\n  edgeproxy backend remove %s", b.ID, source, shellescape.Quote(b.ID))
}

// warnOfWildcards warns if the new site takes a name from a site with routes, which may ask for a password.
func (p *Plan) warnOfWildcards() {
	for _, host := range p.request.Hosts {
		_, domain, _ := strings.Cut(host, ".")
		for _, s := range p.rows.Services {
			covers := slices.Contains(s.SNI, "*."+domain) || slices.Contains(s.SNI, anyHost)
			if covers && p.sharesPort(s) && len(s.Routes) > 0 {
				p.warnf("the routes and passwords of site %s do not apply to the new site %s", s.App, host)
			}
		}
	}
}

// checkSite returns an error if a backend of the existing site would not serve the requested hosts.
func (p *Plan) checkSite() error {
	s, set := p.Site, "service set "+shellescape.Quote(p.Site.App)
	switch lacking := strings.Join(p.hostsBeyond(s), ","); {
	case lacking != "":
		return p.refuse("has only some of these names; first add the others", set+" --add-host "+shellescape.Quote(lacking))
	case p.request.Hosts[0] == anyHost && s.Cert == mesh.SourceACME:
		return p.refuse("has the host * only for custom domains; give --host, or add a backend to it", p.addCommand(s.App))
	case slices.ContainsFunc(p.request.Listen, func(addr string) bool { return !slices.Contains(s.Listen, addr) }):
		return p.refuse("has this name, but listens at "+strings.Join(s.Listen, ", ")+"; to add a backend to it", p.addCommand(s.App))
	case s.Private:
		return p.refuse("is private; first open it", set+" --private=false")
	case s.SendTo != "":
		return p.refuse("has --to "+s.SendTo+"; choose the app of the backend", p.addCommand("APP"))
	case s.HTTP == "":
		return p.refuse("has this name, but is not a web site; to add a backend to it", p.addCommand(s.App))
	}
	if p.request.Cert != "" && p.request.Cert != s.Cert {
		p.warnf("the site exists, so --cert is ignored; to change it: edgeproxy %s --cert %s", set, p.request.Cert)
	}
	for _, a := range s.Apps {
		if isRoot := a.Route == "/" || a.Route == p.request.Hosts[0]+"/"; isRoot && a.Target != s.App {
			p.warnf("the route %s sends requests to app %s, not to this backend", a.Route, a.App)
		}
	}
	return nil
}

// isRequested reports whether a backend is the one of the request.
func (p *Plan) isRequested(b api.Backend) bool {
	r := p.request
	switch {
	case b.POP != "" && !mesh.Reaches(b.POP, p.rows.Status.Node, geo.Region(p.rows.Status.Region)):
		return false
	case r.Files != "":
		return b.Files == r.Files && (b.SPA || !r.SPA)
	}
	return b.Files == "" && normalAddr(b.Addr) == normalAddr(r.Addr)
}

func normalAddr(addr string) string {
	host, port, _ := mesh.SplitEndpoint(addr) // it was validated
	if host == "localhost" {
		host = "127.0.0.1"
	}
	return fmt.Sprint(host, " ", port)
}

// checkBackends returns an error if the new backend would share its clients with other content.
func (p *Plan) checkBackends(all []api.Backend) error {
	r, add := p.request, p.addCommand(p.Site.App)
	for _, b := range all {
		has := fmt.Sprintf("has the backend %s (%s)", b.ID, cmp.Or(b.Files, b.Addr))
		switch {
		case b.PHP != "" && r.Files != "":
			return p.refuse(has+", which runs PHP; name the php-fpm of this machine", add+" --php "+shellescape.Quote(b.PHP))
		case (b.Files == "") != (r.Files == ""):
			return p.refuse(has+", and servers and directories do not mix; give the new backend a path of its own",
				"route set "+shellescape.Quote(p.Site.App)+" /PATH --to APP", p.addCommand("APP"))
		case p.rows.machineOf(b) == p.rows.Status.Node:
			return p.refuse(has+" on this machine; give another --host for a new site, or change that backend, or add a second one",
				"backend set "+shellescape.Quote(b.ID)+" "+r.backendFlags(), add)
		}
	}
	return nil
}

// checkStartPage returns an error for the directory of a PHP app. Its pages would get 404, and its other files be public.
func (p *Plan) checkStartPage() error {
	if p.request.isPHP {
		commands := []string{p.addCommand(p.Site.App) + " --php unix:/run/php/php-fpm.sock"}
		if p.IsNew {
			commands = slices.Insert(commands, 0, p.addSiteCommand())
		}
		return p.refuse("would not run index.php; read the guide to PHP, and name the socket of php-fpm", commands...)
	}
	if p.request.lacksIndex {
		p.warnf("%s has no index.html, so the start page gets 404", p.request.Files)
	}
	return nil
}

func (p *Plan) addSiteCommand() string {
	command := fmt.Sprintf("service add %s --website --host %s --cert %s --listen %s", p.Site.App,
		shellescape.Quote(strings.Join(p.Site.SNI, ",")), p.Site.Cert, shellescape.Quote(strings.Join(p.Site.Listen, ",")))
	if p.request.isStateless() {
		command += " --stateless"
	}
	return command
}

func (p *Plan) addCommand(app string) string {
	return fmt.Sprintf("backend add %s --app %s %s", shellescape.Quote(p.Backend), shellescape.Quote(app), p.request.backendFlags())
}

func (p *Plan) refuse(reason string, commands ...string) error {
	const next = "\n  edgeproxy "
	return fmt.Errorf("service %s %s:%s\nnothing was written", p.Site.App, reason, next+strings.Join(commands, next))
}

// file returns the new entries as JSON.
func (p *Plan) file(spa bool) ([]byte, error) {
	type object = map[string]any
	backend := object{"app": p.Site.App, "pop": p.rows.Status.Node, "region": p.rows.Status.Region}
	if p.request.Files == "" {
		backend["addr"] = p.request.Addr
	} else {
		backend["files"] = p.request.Files
	}
	if spa {
		backend["spa"] = true
	}
	file := object{"backends": object{p.Backend: backend}}
	if s := p.Site; p.IsNew {
		site := object{"website": true, "host": s.SNI, "cert": s.Cert, "listen": s.Listen}
		if p.request.isStateless() {
			site["stateless"] = true
		}
		file["services"] = object{s.App: site}
	}
	return json.Marshal(file)
}

// ChangesSite reports whether the site exists, and differs from the request's Stateless. File cannot carry that change,
// because apply would reset the site's other options.
func (p *Plan) ChangesSite() bool {
	if p.IsNew || p.request.Stateless == nil {
		return false
	}
	lacksAffinity := p.Site.AffinityTTL != nil && *p.Site.AffinityTTL == 0
	if p.request.isStateless() {
		return !lacksAffinity || !p.Site.Retry
	}
	return lacksAffinity // any other TTL is the operator's own
}

// URL returns where clients reach the site. Without a host name it has an address of the POP.
func (p *Plan) URL() string {
	host, port, _ := net.SplitHostPort(p.Site.Listen[0]) // it was validated
	if name := p.request.Hosts[0]; name != anyHost {
		host = name
	} else if addrs := p.rows.POPs[0].Addrs; host == "" && len(addrs) > 0 {
		host = addrs[0].String()
	}
	return "https://" + strings.TrimSuffix(net.JoinHostPort(cmp.Or(host, "localhost"), port), ":443")
}
