package meshwide

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/crdt/history"
	"github.com/edgeproxy/edgeproxy/crdt/sqlite"
	"github.com/edgeproxy/edgeproxy/internal/human"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/proxy"
)

// List returns the rules that have not ended.
func (r *ClientRules) List() []api.ClientRule {
	var all []api.ClientRule
	for _, rule := range r.router.Snapshot().ClientRules {
		if rule.Until.IsZero() || r.cfg.Now().Before(rule.Until) {
			all = append(all, ruleView(rule))
		}
	}
	return all
}

func ruleView(r mesh.ClientRule) api.ClientRule {
	v := api.ClientRule{ID: strings.TrimPrefix(r.ID, temporaryPrefix), Clients: r.Clients.String(), App: r.App, Action: "deny", By: r.Author}
	v.Warnings = CountryWarnings(r.Clients.Country)
	if r.Allow {
		v.Action = "allow"
	}
	if !r.Until.IsZero() {
		v.Until = r.Until.UTC()
	}
	if !r.Created.IsZero() {
		v.Created = r.Created.UTC()
	}
	return v
}

// RuleCheck is called in the transaction that has changed the rule with this id. An error rolls the change back.
type RuleCheck func(tx *sqlite.Tx, id string) error

// IsBroadID reports whether the rule with this id is broad. SQL can give one of the known rules any id.
func IsBroadID(id string, known []mesh.ClientRule) bool {
	name, _, _ := strings.Cut(id, " ")
	if clients, err := mesh.ParseClients(name); err == nil {
		return IsBroad(clients)
	}
	return slices.ContainsFunc(known, func(r mesh.ClientRule) bool { return r.ID == id && IsBroad(r.Clients) })
}

// Set writes a rule. It replaces those for the same clients and app, but a rule that ends never replaces a
// lasting one. If that has the same action, Set returns it instead.
func (r *ClientRules) Set(ctx context.Context, set api.ClientRule, check RuleCheck) (api.ClientRule, error) {
	clients, err := mesh.ParseClients(set.Clients)
	if err != nil {
		return api.ClientRule{}, err
	}
	const mostSeconds = 100 * 365 * 24 * 3600
	if set.For < 0 || set.For > mostSeconds {
		return api.ClientRule{}, &mesh.FieldError{Field: "for_secs", Message: fmt.Sprintf("%d is not between 0 and %d seconds", set.For, mostSeconds)}
	}
	now := r.cfg.Now()
	author, _ := history.AuthorOf(ctx)
	id := mesh.ClientRuleID(clients, set.App)
	columns := map[string]any{"clients": clients.String(), "app": nullIfEmpty(set.App), "action": set.Action,
		"until_ms": nil, "author": nullIfEmpty(author.Name), "created_ms": now.UnixMilli()}
	row := []any{id}
	if set.For > 0 {
		row[0], columns["until_ms"] = temporaryPrefix+id, now.Add(time.Duration(set.For)*time.Second).UnixMilli()
	}
	for _, name := range mesh.ClientRuleColumns[1:] {
		row = append(row, columns[name])
	}
	rule, err := mesh.ParseClientRule(row)
	if err != nil {
		return api.ClientRule{}, err
	}
	var lasting *mesh.ClientRule
	err = r.cfg.Write(ctx, func(tx *sqlite.Tx) (err error) {
		if lasting, err = put(tx, id, rule, columns); err != nil {
			return err
		}
		return check(tx, id)
	})
	if err != nil {
		return api.ClientRule{}, err
	}
	v := ruleView(rule)
	switch {
	case lasting != nil && lasting.Allow == rule.Allow:
		rule, v = *lasting, ruleView(*lasting)
		v.Warnings = append(v.Warnings, "a permanent rule with the same effect already exists, and is kept: "+RuleText(lasting))
	case lasting != nil:
		v.Warnings = append(v.Warnings, "when this rule expires, an earlier rule applies again: "+RuleText(lasting))
	}
	if set.Clients == "sa" {
		v.Warnings = append(v.Warnings, "SA is Saudi Arabia: for the region sa add a rule for each of its countries, such as BR and AR")
	}
	if !rule.Allow {
		v.Connected = r.countDenied(ctx, rule.ID)
	}
	return v, nil
}

// put writes a rule for the clients and the app that id names. It returns the lasting rule that stays, if any.
func put(tx *sqlite.Tx, id string, rule mesh.ClientRule, columns map[string]any) (*mesh.ClientRule, error) {
	row, _, err := tx.Get(sqlite.ClientRules, id)
	if err != nil {
		return nil, err
	}
	old, invalid := mesh.ParseClientRule(row)
	replaced := temporaryPrefix + id
	switch {
	case rule.Until.IsZero():
	case invalid != nil || !old.Until.IsZero(): // none, or a stored row from before 0.3, which can have an end
		replaced = id
	case old.Allow == rule.Allow:
		_, err := tx.Delete(sqlite.ClientRules, replaced)
		return &old, err
	default:
		return &old, tx.Put(sqlite.ClientRules, rule.ID, columns)
	}
	if _, err := tx.Delete(sqlite.ClientRules, replaced); err != nil {
		return nil, err
	}
	return nil, tx.Put(sqlite.ClientRules, rule.ID, columns)
}

// countDenied returns the number of open connections that a rule would have denied.
func (r *ClientRules) countDenied(ctx context.Context, id string) int {
	denied, err := r.server.Connections(ctx, func(c *proxy.Connection) bool {
		rule := r.server.AccessRule(c.Client.Addr(), c.App)
		return rule != nil && rule.ID == id
	})
	if err != nil {
		return 0 // only the count is missing
	}
	return len(denied)
}

// Delete deletes the lasting and the temporary rule with this id. It returns api.ErrNotFound if there is neither.
func (r *ClientRules) Delete(ctx context.Context, id string, check RuleCheck) error {
	return r.cfg.Write(ctx, func(tx *sqlite.Tx) error {
		lasting, err := tx.Delete(sqlite.ClientRules, id)
		if err != nil {
			return err
		}
		temporary, err := tx.Delete(sqlite.ClientRules, temporaryPrefix+id)
		if err != nil {
			return err
		}
		if !lasting && !temporary {
			return api.NotFound("rule", id)
		}
		return check(tx, id)
	})
}

// RuleText describes a rule for people.
func RuleText(r *mesh.ClientRule) string {
	text := "deny "
	if r.Allow {
		text = "allow "
	}
	text += r.Clients.String()
	if r.App != "" {
		text += " for the app " + r.App
	}
	if r.Author != "" {
		text += ", added by " + r.Author
	}
	if !r.Until.IsZero() {
		text += ", until " + human.Time(r.Until)
	}
	return text
}

// nullIfEmpty returns NULL for "".
func nullIfEmpty(s string) any {
	if s == "" {
		return nil
	}
	return s
}

// keepEnded is the time for which a rule stays in the table after it has ended.
const keepEnded = time.Hour

// DeleteEndedRules deletes those of the rules that ended more than keepEnded ago. The store dates such a delete so that it
// loses to a renewal at another POP.
func DeleteEndedRules(ctx context.Context, store *sqlite.Store, rules []mesh.ClientRule, now time.Time) error {
	isOver := func(r mesh.ClientRule) bool { return !r.Until.IsZero() && now.Sub(r.Until) > keepEnded }
	ended := slices.DeleteFunc(slices.Clone(rules), func(r mesh.ClientRule) bool { return !isOver(r) })
	if len(ended) == 0 {
		return nil
	}
	return store.Write(history.WithAuthor(ctx, history.Author{Via: history.ViaPOP}), func(tx *sqlite.Tx) error {
		for _, r := range ended {
			row, _, err := tx.Get(sqlite.ClientRules, r.ID)
			if err != nil {
				return err
			}
			if current, invalid := mesh.ParseClientRule(row); invalid != nil || !isOver(current) {
				continue // deleted or renewed since the caller has read it
			}
			if _, err := tx.Delete(sqlite.ClientRules, r.ID); err != nil {
				return err
			}
		}
		return nil
	})
}
