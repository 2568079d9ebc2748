package mesh

import (
	"fmt"
	"net/netip"
	"strings"
	"time"

	"github.com/edgeproxy/edgeproxy/mesh/httproute"
	"github.com/edgeproxy/edgeproxy/mesh/schema"
)

var clientRules = &schema.Table{Name: "client_rules", Help: "Which clients may connect. `edgeproxy client deny` and `client allow` write these rows. A row with an invalid value is ignored.", Columns: []schema.Column{
	keyColumn("id", "the clients, and the app if there is one", func(r *ClientRule) *string { return &r.ID }),
	{Name: "clients", Help: "a network such as 203.0.113.0/24, an address, a country such as BR, or all",
		Field: field(convert(anyText, "", parseClients), func(r *ClientRule) *Clients { return &r.Clients })},
	{Name: "app", Help: "the app that the rule applies to", Default: "any",
		Field: field(anyName, func(r *ClientRule) *string { return &r.App })},
	{Name: "action", Help: "whether these clients may connect",
		Field: field(convert(anyText, "allow or deny", parseAction), func(r *ClientRule) *bool { return &r.Allow })},
	{Name: "until_ms", Help: "when the rule expires", Default: "never",
		Field: field(unixTime(time.Millisecond), func(r *ClientRule) *time.Time { return &r.Until })},
	{Name: "author", Help: "the user or token that added the rule",
		Field: field(anyName, func(r *ClientRule) *string { return &r.Author })},
	{Name: "created_ms", Help: "when the rule was added",
		Field: field(unixTime(time.Millisecond), func(r *ClientRule) *time.Time { return &r.Created })},
}}

// ClientRule allows or denies clients at all POPs.
type ClientRule struct {
	ID      string
	Clients Clients
	App     string // only for connections to this app; "": for all
	Allow   bool
	Until   time.Time // when the rule expires; zero: never
	Author  string    // who added it; "" if not known
	Created time.Time // zero if not known
}

// Clients is a set of clients: those of a network, those of a country, or with the zero value all.
type Clients struct {
	Network netip.Prefix // not valid if the set is no network
	Country string       // ISO 3166-1 alpha-2, or "" if the set is no country
}

func (c Clients) String() string { return httproute.ClientSet(c).String() }

// ParseClients reads a network such as 203.0.113.0/24, an IP address, a country such as BR, or "all".
// Any other text is a *FieldError.
func ParseClients(text string) (Clients, error) {
	c, err := parseClients(text)
	if err != nil {
		return c, fieldErrorf("clients", "%v", err)
	}
	return c, nil
}

func parseClients(text string) (Clients, error) {
	set, err := httproute.ParseClientSet(text)
	return Clients(set), err
}

func isLetter(b byte) bool { return b|0x20 >= 'a' && b|0x20 <= 'z' }

// ClientRuleID returns the id of the rule for these clients and this app. So there is at most one.
func ClientRuleID(c Clients, app string) string {
	return strings.TrimSpace(c.String() + " " + app)
}

// ParseClientRule reads a row of client_rules, with the values in the order of ClientRuleColumns. The
// error is a *FieldError or FieldErrors.
func ParseClientRule(row []any) (ClientRule, error) {
	return parseRow[ClientRule](clientRules, row)
}

func parseAction(s string) (allow bool, err error) {
	action := strings.ToLower(strings.TrimSpace(s))
	if action != "allow" && action != "deny" {
		err = fmt.Errorf("%q is neither allow nor deny", clip(s))
	}
	return action == "allow", err
}
