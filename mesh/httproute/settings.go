package httproute

import (
	"errors"
	"fmt"
	"math"
	"net/textproto"
	"net/url"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

// Off is the value that ends what a shorter path has set.
const Off = "off"

// Kind is the number of values of a setting, and the way in which a change replaces them.
type Kind uint8

const (
	Single Kind = iota
	Switch      // on, or absent
	Many        // a change replaces all values
	Named       // a change replaces only the values with the same names
)

// Setting is one thing that a route can do.
type Setting struct {
	Name  string
	Role  Role
	Kind  Kind
	Help  string // a word in back quotes names the value of the flag
	needs string // the setting without which it has no meaning; " or " separates several
	limit int    // of its values, for Many and Named
	parse func(string) (string, error)
	proof func(Route) Proof // for LogsIn

	keepsOrder  bool // of its values, which are written as one word
	showsNames  bool // people see each value only up to its colon
	hasNetworks bool // its values may stand on several lines, and are merged if they exceed the limit
}

// Settings are all settings, in the order in which they act. The flags, the keys in files and the form in the
// database follow from them. A POP closes a site with a setting that it does not know, so a new one must be refused
// beside an older POP, like an option with schema.Column.IsNew.
var Settings = []Setting{
	{Name: "allow", Role: Selects, Kind: Many, limit: 256, hasNetworks: true, parse: parseClients,
		Help: "`networks` or countries that are allowed, separated by commas; others get 403"},
	{Name: "rate_limit", Role: Limits, parse: parseRate,
		Help: "`rate` of requests that one client may send to all POPs together, such as 10/1m; further ones get 429"},
	{Name: "methods", Role: Decorates, Kind: Many, limit: 17, needs: "rate_limit", parse: parseMethod,
		Help: "`methods` that the rate limit counts, separated by commas, such as POST (default all)"},
	{Name: "ban", Role: Decorates, needs: "rate_limit", parse: parseBan,
		Help: "`time` for which the route refuses a client that keeps sending at over twice the rate limit, such as 15m"},
	{Name: "client_ca", Role: LogsIn, proof: authoritiesOf, showsNames: true, Kind: Many, limit: 8, parse: parseAuthority,
		Help: "`file` with the authorities from which a client needs a certificate; its common name is {user}"},
	{Name: "user", Role: LogsIn, proof: usersOf, showsNames: true, Kind: Named, limit: 20, parse: parseUser,
		Help: "`name` of a user who may log in with a password; -NAME removes one"},
	{Name: "forward_auth", Role: LogsIn, proof: loginServerOf, parse: parseLoginServer,
		Help: "`APP/PATH` of a login server that must admit each request, such as authelia/api/authz/forward-auth"},
	{Name: "copy_headers", Role: Steers, Kind: Many, limit: 32, needs: "forward_auth", keepsOrder: true, parse: parseCopiedHeader,
		Help: "`headers` of the login server that the app gets, separated by commas; the first is {user}"},
	{Name: "except", Role: Steers, Kind: Many, limit: 256, hasNetworks: true, needs: "rate_limit or user or forward_auth or client_ca", parse: parseClients,
		Help: "`networks` or countries that are exempt from this route's own rate limit and login"},
	{Name: "max_body", Role: Limits, parse: parseSize, Help: "`size` of the largest request body, such as 10MB; a larger one gets 413"},
	{Name: "to", Role: Steers, parse: parseApp, Help: "`app` that gets the requests"},
	{Name: "strip", Role: Steers, Kind: Switch, needs: "to", Help: "remove the route's path before the app gets the request"},
	{Name: "rewrite", Role: Steers, needs: "to", parse: parseRewrite, Help: "`path` that the app gets in place of the route's path, such as /api/v1"},
	{Name: "if_missing", Role: Steers, needs: "to", parse: parseMissing,
		Help: "`app`, or path of a file such as /index.html, to use as the fallback if a file is missing in the app of --to (default the site's own app); " +
			"with --php, a script is the path's front controller"},
	{Name: "redirect", Role: Steers, parse: parseRedirect,
		Help: "`URL` or path to redirect to, with status 307; the rest of the path and the query are added"},
	{Name: "permanent", Role: Decorates, Kind: Switch, needs: "redirect", Help: "redirect with status 308, which browsers remember"},
	{Name: "status", Role: Closes, parse: parseStatus, Help: "`code` with which the POP responds, such as 404"},
	{Name: "text", Role: Decorates, needs: "status", parse: parseText, Help: "`body` of that response, up to 1 KB"},
	{Name: "request_header", Role: Decorates, showsNames: true, Kind: Named, limit: 32, parse: parseHeader,
		Help: "`header` that the app gets, as 'Name: value'; -Name removes it; {client} is the client's address, {user} its login"},
	{Name: "response_header", Role: Decorates, Kind: Named, limit: 32, parse: parseHeader,
		Help: "`header` that the client gets, as 'Name: value'; '+Name: value' keeps the app's too; -Name removes it"},
}

// actions are the settings of which a route can have only one.
var actions = []string{"to", "redirect", "status"}

func settingOf(name string) *Setting {
	name = strings.ReplaceAll(name, "-", "_")
	for i := range Settings {
		if Settings[i].Name == name {
			return &Settings[i]
		}
	}
	return nil
}

// hasMeaning reports whether a route has what the setting needs.
func (s *Setting) hasMeaning(r Route) bool {
	isSet := func(name string) bool { return r.Value(name) != "" && r.Value(name) != Off }
	return s.needs == "" || slices.ContainsFunc(strings.Split(s.needs, " or "), isSet)
}

// nameIn returns the name of the user or header in a value.
func nameIn(value string) string {
	name, _, _ := strings.Cut(strings.TrimPrefix(value, "-"), ":")
	return strings.TrimSpace(name)
}

func parseClients(text string) (string, error) {
	set, err := ParseClientSet(text)
	return set.String(), err
}

// userPattern matches a name and a bcrypt hash of the cost 4 to 13. A higher one takes a second to check.
var userPattern = regexp.MustCompile(`^[^-:\s][^:]{0,63}:\$2[aby]\$(0[4-9]|1[0-3])\$[./A-Za-z0-9]{53}$`)

func parseUser(text string) (string, error) {
	if !userPattern.MatchString(text) {
		return "", errors.New(`want a name of up to 64 characters, a colon and a bcrypt hash of the cost 4 to 13; ` +
			`"htpasswd -nB NAME" makes one (package apache2-utils or httpd-tools), or "edgeproxy route set … --user NAME" if the service exists`)
	}
	return text, nil
}

var sizePattern = regexp.MustCompile(`^(?i)([0-9]{1,13}(?:\.[0-9]{1,3})?) ?(?:([KMG])I?)?B?$`)

// parseSize reads a size such as 10MB. A KB is 1,024 bytes.
func parseSize(text string) (string, error) {
	if sizeOf(text) < 1 {
		return "", fmt.Errorf("%.32q is not a size of 1 byte to 1024GB, such as 500KB or 10MB; off means no limit", text)
	}
	return strings.ToUpper(strings.ReplaceAll(text, " ", "")), nil
}

// sizeOf returns a size in bytes, or 0 if it is invalid.
func sizeOf(text string) int64 {
	found := sizePattern.FindStringSubmatch(text)
	if found == nil {
		return 0
	}
	n, _ := strconv.ParseFloat(found[1], 64) // the pattern has checked it
	if n *= math.Pow(1024, float64(slices.Index([]string{"", "K", "M", "G"}, strings.ToUpper(found[2])))); n > 1<<40 {
		return 0
	}
	return int64(n)
}

// addressPattern matches a URL, HOST:PORT, an IPv4 address and a Unix socket.
var addressPattern = regexp.MustCompile(`://|:[0-9]+(/|$)|^([0-9]+\.){3}[0-9]+$|^unix:|^/`)

// CheckNoAddress returns an error if the name of an app looks like an address.
func CheckNoAddress(text string) error {
	if addressPattern.MatchString(text) {
		return fmt.Errorf(`%.64q is an address: give the name of an app, and add the address with "edgeproxy backend add ID --app APP --addr HOST:PORT"`, text)
	}
	return nil
}

func parseApp(text string) (string, error) {
	if err := CheckNoAddress(text); err != nil {
		return "", err
	}
	if len(text) > 255 || strings.ContainsAny(text, ",=") {
		return "", fmt.Errorf("%.64q is not the name of one app; for a canary, give --to to the target's service", text)
	}
	return text, nil
}

func parseRedirect(text string) (string, error) {
	u, err := url.Parse(text)
	isURL := err == nil && (u.Scheme == "https" || u.Scheme == "http") && u.Host != "" && u.User == nil
	isPath := err == nil && strings.HasPrefix(text, "/") && !beginsLikeHost(text)
	if host, _, _ := strings.Cut(text, "/"); strings.Contains(host, ".") && hostPattern.MatchString(host) {
		return "", fmt.Errorf("%.64q has no scheme: write https://%.64[1]s, or /%.64[1]s for a path of this site", text)
	}
	if !isURL && !isPath || len(text) > 1024 || strings.ContainsAny(text, ` {}$`) {
		return "", fmt.Errorf("%.64q is not a URL or path of up to 1 KB without placeholders, such as https://example.com or /new", text)
	}
	return text, nil
}

func parseStatus(text string) (string, error) {
	code, err := strconv.Atoi(text)
	if code/100 == 3 {
		return "", fmt.Errorf("%d is a status of redirects: give --redirect URL instead, which answers 307, or with --permanent 308", code)
	}
	if err != nil || code < 200 || code > 599 {
		return "", fmt.Errorf("%.32q is not a status of 200 to 299 or 400 to 599", text)
	}
	return strconv.Itoa(code), nil
}

func parseText(text string) (string, error) {
	if len(text) > 1024 {
		return "", fmt.Errorf("the text has %d bytes, at most 1024 are allowed", len(text))
	}
	return text, nil
}

var (
	headerNamePattern = regexp.MustCompile(`^[A-Za-z0-9][A-Za-z0-9_.-]{0,127}$`)
	hostValuePattern  = regexp.MustCompile(`^[A-Za-z0-9_.:\[\]-]+$`)

	// placeholderPattern matches the variables of Caddy, nginx and HAProxy, such as {host}, $remote_addr and %[src].
	placeholderPattern = regexp.MustCompile(`\{[A-Za-z_.-]+\}|(^|\W)\$[a-z][a-z0-9_]+\b|%\[[a-z]`)

	// framing are the headers that say where a message or a connection ends.
	framing = []string{"Connection", "Content-Length", "Expect", "Keep-Alive", "Proxy-Connection", "Te", "Trailer", "Transfer-Encoding", "Upgrade"}
)

// ClientPlaceholder stands for the client's address in the value of a header.
const ClientPlaceholder = "{client}"

// parseHeader reads "Name: value" or "-Name".
func parseHeader(text string) (string, error) {
	name, removes := textproto.CanonicalMIMEHeaderKey(nameIn(text)), strings.HasPrefix(text, "-")
	_, value, hasValue := strings.Cut(text, ":")
	value = strings.TrimSpace(value)
	switch {
	case !headerNamePattern.MatchString(name) || removes == hasValue || hasValue && value == "":
		return "", errors.New("want 'Name: value', or -Name to remove the header")
	case slices.Contains(framing, name):
		return "", fmt.Errorf("the header %s belongs to the connection, and only the POP can set it", name)
	case len(value) > 4096:
		return "", fmt.Errorf("the value of %s has %d bytes, at most 4096 are allowed", name, len(value))
	case name == "Host" && !hostValuePattern.MatchString(value):
		return "", errors.New("the header Host needs a host name")
	case placeholderPattern.MatchString(strings.ReplaceAll(strings.ReplaceAll(value, ClientPlaceholder, ""), UserPlaceholder, "")):
		return "", fmt.Errorf("the value of %s has a variable of another proxy; the only placeholders are %s and %s", name, ClientPlaceholder, UserPlaceholder)
	case removes:
		return "-" + name, nil
	}
	return name + ": " + value, nil
}
