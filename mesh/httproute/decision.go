package httproute

import (
	"fmt"
	"net/netip"
	"slices"
	"strconv"
	"strings"
)

// Decision has the merged settings of the routes that match a request. The zero value sends it to the site's app unchanged.
type Decision struct {
	Ambiguous bool // apps can read the path or the host in two ways, so the request must be refused
	Action
	Rest            string      // of the escaped path, below the route of the Action
	Limits          []RateLimit // the bans of all hold, and the last one that counts the method counts the request
	Logins          []Login     // a client must pass each, in this order
	MaxBody         int64       // 0: no limit
	RequestHeaders  []Header
	ResponseHeaders []Header
	OtherTargets    []string // apps of the other readings; the request is Ambiguous if one of them refuses the client

	// PageHeaders replace ResponseHeaders for a page of an app. The visitor chooses the ending, so in them an ending
	// can only limit caching. They are nil if no ending changes that.
	PageHeaders []Header

	hits     []hit
	pageHits []hit        // see findPage
	allows   []ClientSets // a client must be in each
}

// Action serves a request that is not refused. At most one of To, Redirect and Status is set.
type Action struct {
	To        string
	Strip     bool
	Rewrite   string // with Strip: the path that takes the place of Prefix
	IfMissing string // see OtherApp and OtherPage
	StandsIn  bool   // the file is missing, and another app or page answers
	Prefix    string // the path of the route, without a slash at its end
	Redirect  string
	Permanent bool
	Status    int
	Text      string
}

// Root returns the visitor's path for the root of the app. It ends with a slash.
func (a Action) Root() string {
	if a.Strip {
		return a.Prefix + "/"
	}
	return "/"
}

// Header is set, or removed if Value is "".
type Header struct {
	Name, Value string
	Adds        bool // the earlier values of an answer stay
	OnlyLimits  bool // only the directives that limit caching count
	off         bool // it only ends what a shorter path has set: for this name, or without one for all
}

// rule is a route whose values are converted. A nil field is not set; an empty one is off.
type rule struct {
	Route
	restricts         bool
	depth             int // segments of its path
	action            *Action
	allow             *ClientSets
	limits            *[]RateLimit // at most one
	logins            []Login
	except            ClientSets
	excepted          *rule // for the clients in except
	maxBody           *int64
	request, response []Header
}

func newRule(r Route) *rule {
	c := &rule{Route: r, restricts: r.Has(Closes), depth: len(r.segments()),
		request: headersOf(r.Settings["request_header"], true), response: headersOf(r.Settings["response_header"], false)}
	on := func(name string) []string {
		return slices.DeleteFunc(slices.Clone(r.Settings[name]), func(v string) bool { return v == Off })
	}
	if action := r.Value(r.action()); action == Off {
		c.action = &Action{}
	} else if action != "" {
		c.action = &Action{To: r.Value("to"), Strip: r.NewPrefix() != "", Rewrite: r.Value("rewrite"), Prefix: strings.TrimSuffix(r.Path, "/"),
			Redirect: r.Value("redirect"), Permanent: r.Value("permanent") != "", Text: r.Value("text"), IfMissing: r.Value("if_missing")}
		c.action.Status, _ = strconv.Atoi(r.Value("status")) // 0 if there is none
	}
	if r.Value("allow") != "" {
		c.allow = new(MustParseClientSets(on("allow")))
	}
	if limit, has := r.Limit(); has {
		c.limits, c.restricts = &[]RateLimit{limit}, true
	} else if r.Value("rate_limit") == Off {
		c.limits = new([]RateLimit)
	}
	c.logins = loginsOf(&c.Route)
	if size := r.Value("max_body"); size != "" {
		c.maxBody = new(sizeOf(size))
	}
	if r.Value("except") != "" {
		c.except, c.excepted = MustParseClientSets(on("except")), c.forExcepted()
	}
	return c
}

// decide merges the routes of a request, of which the later ones count more.
func decide(hits []hit, path string) Decision {
	d := Decision{hits: hits}
	acting, hasEndings := actingRule(hits), false
	for i, h := range hits {
		d.addAllow(h)
		d.addLogins(h, hits[i+1:])
		d.addLimit(h)
		hasEndings = hasEndings || h.Endings != ""
		if h.onlyRestricts {
			d.RequestHeaders = mergeHeaders(d.RequestHeaders, h.userHeaders())
			continue
		}
		if h.maxBody != nil {
			d.MaxBody = *h.maxBody
		}
		d.RequestHeaders, d.ResponseHeaders = mergeHeaders(d.RequestHeaders, h.request), mergeHeaders(d.ResponseHeaders, h.response)
	}
	if hasEndings {
		d.addEndings()
	}
	if acting != nil {
		d.Action = *acting.action
	}
	keepsPath := d.Redirect == "" && d.Rewrite == ""
	if acting != nil && (!acting.Exact || keepsPath) { // the slash at the end of an exact path is no rest
		d.Rest = below(path, acting.depth)
	}
	return d
}

// addAllow applies the allow of a route. One that only restricts cannot turn it off.
func (d *Decision) addAllow(h hit) {
	switch {
	case h.allow == nil, h.Endings != "": // see addEndings
	case len(*h.allow) > 0:
		d.allows = append(d.allows, *h.allow)
	case !h.onlyRestricts:
		d.allows = nil
	}
}

// addLimit applies the rate limit of a route. One that only restricts cannot loosen that of a shorter path.
func (d *Decision) addLimit(h hit) {
	switch {
	case h.limits == nil, h.isIndex:
	case h.onlyRestricts && len(d.Limits) > 0 && (*h.limits == nil || rate((*h.limits)[0]) > rate(d.Limits[len(d.Limits)-1])):
	case *h.limits == nil || d.Limits == nil:
		d.Limits = *h.limits
	default:
		d.Limits = slices.Concat(d.Limits, *h.limits)
	}
}

// actingRule returns the route whose action serves a request, or nil. Only an exact route beats the status of an ending.
func actingRule(hits []hit) *rule {
	var acting, byEnding *rule
	isExact := false
	for _, h := range hits {
		if h.Endings != "" && h.action != nil {
			byEnding = h.rule
		} else if h.replacesAction(acting) {
			acting, isExact = h.rule, h.Exact && !h.onlyRestricts
		}
	}
	if byEnding != nil && !isExact {
		return byEnding
	}
	return acting
}

// replacesAction reports whether the action of a route counts more than that of an earlier one, which may be nil.
func (h hit) replacesAction(earlier *rule) bool {
	if h.action == nil || h.isIndex || h.onlyRestricts && h.action.Status < 400 {
		return false
	}
	hostRedirects := earlier != nil && earlier.Host != "" && earlier.action.Redirect != ""
	return !hostRedirects || h.Host != ""
}

// redirectsToRest reports whether the path of the redirect is only the Rest.
func (d *Decision) redirectsToRest() bool {
	return d.Redirect == "/" || strings.HasPrefix(d.Redirect, "/?") || strings.HasPrefix(d.Redirect, "/#")
}

// below returns a path without its first segments.
func below(path string, segments int) string {
	for range segments {
		i := strings.IndexByte(path[1:], '/')
		if i < 0 {
			return ""
		}
		path = path[i+1:]
	}
	return path
}

// mergeHeaders returns the headers of a shorter path with those of a longer one. It changes neither list.
func mergeHeaders(shorter, longer []Header) []Header {
	isOff := func(h Header) bool { return h.off }
	switch {
	case len(longer) == 0:
		return shorter
	case len(shorter) == 0 && !slices.ContainsFunc(longer, isOff):
		return longer
	}
	kept := slices.DeleteFunc(slices.Clone(shorter), func(old Header) bool {
		return slices.ContainsFunc(longer, func(h Header) bool { return h.Name == old.Name || h.Name == "" })
	})
	return slices.DeleteFunc(append(kept, longer...), isOff)
}

// Allows reports whether a client may come. country is "" if it is unknown.
func (d *Decision) Allows(client netip.Addr, country string) bool {
	return !slices.ContainsFunc(d.allows, func(s ClientSets) bool { return !s.Contains(client, country) })
}

// Routes returns the routes that match, the one with the longest path last. Those of the path without index.php follow.
func (d *Decision) Routes() (all []Route) {
	for _, h := range slices.Concat(d.hits, d.pageHits) {
		all = append(all, h.Route)
	}
	return all
}

// LongestPath returns the longest path of the routes that match, or "" if none does.
func (d *Decision) LongestPath() string {
	if len(d.hits) == 0 {
		return ""
	}
	return d.hits[len(d.hits)-1].Path
}

// Location returns the target of the Redirect, with the rest of the path and the request's query.
func (d *Decision) Location(query string) string {
	target, fragment, hasFragment := strings.Cut(d.Redirect, "#")
	target, ownQuery, _ := strings.Cut(target, "?")
	if d.Rest != "" && (d.Rest != "/" || d.Prefix != "") { // the slash of the home page is no rest
		target = strings.TrimSuffix(target, "/") + d.Rest
	} else if strings.Count(target, "/") == 2 && !strings.HasPrefix(target, "/") {
		target += "/" // after a host
	}
	if ownQuery != "" && query != "" {
		ownQuery += "&"
	}
	if query = ownQuery + query; query != "" {
		target += "?" + query
	}
	if target = escapeUnusual(target); hasFragment {
		target += "#" + escapeUnusual(fragment)
	}
	return target
}

// escapeUnusual escapes the bytes that a URL cannot have, and leaves its escapes as they are.
func escapeUnusual(url string) string {
	var b strings.Builder
	for _, c := range []byte(url) {
		if c <= ' ' || c >= 0x7f || strings.IndexByte("\"<>\\`#", c) >= 0 {
			fmt.Fprintf(&b, "%%%02X", c)
		} else {
			b.WriteByte(c)
		}
	}
	return b.String()
}

// UsesOwnApp reports whether any request for these hosts reaches the app of the service. No hosts stand for all.
func (l List) UsesOwnApp(app string, hosts []string) bool {
	isOwn := func(r Route) bool {
		return r.Target() == app || r.Value("if_missing") == app || r.Value(r.action()) == Off
	}
	isAtRoot := func(r Route) bool { return r.Path == "/" } // only these can take all requests
	if !slices.ContainsFunc(l, isAtRoot) || slices.ContainsFunc(l, isOwn) {
		return true
	}
	if len(hosts) == 0 {
		hosts = []string{""}
	}
	t := NewTable(slices.DeleteFunc(slices.Clone(l), func(r Route) bool { return !isAtRoot(r) }))
	return slices.ContainsFunc(hosts, func(host string) bool { return t.Match(host, "/*").Action == Action{} }) // no route has that path
}
