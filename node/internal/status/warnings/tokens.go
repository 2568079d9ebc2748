package warnings

import (
	"cmp"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"al.essio.dev/pkg/shellescape"
	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/internal/human"
	"github.com/edgeproxy/edgeproxy/mesh"
)

// maxTokenNotice is the longest time for which a warning announces the end of a token.
const maxTokenNotice = 14 * 24 * time.Hour

// agentTokens remembers the tokens that agents have recently sent to this POP. It is safe for concurrent use.
type agentTokens struct {
	mu   sync.Mutex
	uses map[tokenAndBackend]tokenUse
}

type tokenAndBackend struct{ hash, backend string }

// tokenUse is the last request of an agent. It outlasts the rows of its token and of its backend.
type tokenUse struct {
	token mesh.Token
	app   string // "" if it is unknown
	at    time.Time
}

// RecordAgentToken records that an agent has sent the token with this hash, which may be invalid. backend is the ID
// in a heartbeat, and otherwise "". A token that the mesh has never had is ignored.
func (t *Tracker) RecordAgentToken(hash, backend string) {
	snap := t.parts.Router.Snapshot()
	token, exists := findToken(snap, hash)
	if hasNoEnd := exists && token.Until.IsZero() && token.Revoked.IsZero(); hasNoEnd {
		backend = "" // one entry is enough to name the token if it is replaced
	}
	b, hasBackend := snap.Backend(backend)

	t.tokens.mu.Lock()
	defer t.tokens.mu.Unlock()
	use, isKnown := t.tokens.uses[tokenAndBackend{hash, backend}]
	if !isKnown {
		use = t.tokens.uses[tokenAndBackend{hash, ""}]
	}
	if exists {
		use.token = token
	} else if use.token.Hash == "" {
		return
	}
	if hasBackend {
		use.app = b.App
	} else if !isKnown {
		backend = "" // made-up IDs must not fill the map
	}
	use.app, use.at = cmp.Or(use.token.App, use.app), time.Now()
	if t.tokens.uses == nil {
		t.tokens.uses = map[tokenAndBackend]tokenUse{}
	}
	t.tokens.uses[tokenAndBackend{hash, backend}] = use
}

func findToken(snap *mesh.Snapshot, hash string) (_ mesh.Token, exists bool) {
	i := slices.IndexFunc(snap.Tokens, func(t mesh.Token) bool { return t.Hash == hash })
	if i < 0 {
		return mesh.Token{}, false
	}
	return snap.Tokens[i], true
}

// since forgets the uses before a time, and returns the others: one for each token and app.
func (a *agentTokens) since(start time.Time) []tokenUse {
	a.mu.Lock()
	defer a.mu.Unlock()
	maps.DeleteFunc(a.uses, func(_ tokenAndBackend, use tokenUse) bool { return use.at.Before(start) })
	distinct, hasApp := map[[2]string]tokenUse{}, map[string]bool{}
	for _, use := range a.uses {
		distinct[[2]string{use.token.Hash, use.app}] = use
		hasApp[use.token.Hash] = hasApp[use.token.Hash] || use.app != ""
	}
	// A registration names no app here, but the heartbeats that follow it do.
	return slices.DeleteFunc(slices.Collect(maps.Values(distinct)), func(use tokenUse) bool { return use.app == "" && hasApp[use.token.Hash] })
}

// endingTokens warns of the tokens that agents use, and that end soon or have ended.
func endingTokens(v *view) (all []api.Warning) {
	for _, use := range v.tokens.since(v.now.Add(-v.HeartbeatTTL)) {
		token, exists := findToken(v.snap, use.token.Hash)
		w := api.Warning{App: use.app, Subject: strings.TrimSpace(use.token.Name + " " + use.app), Command: "edgeproxy token add NEW_NAME --role agent"}
		var state string
		isRefused := true
		switch {
		case !exists:
			state = "was replaced or deleted"
		case !token.Revoked.IsZero():
			state = "was revoked at " + human.Time(token.Revoked)
		case token.Until.IsZero() || token.Until.Sub(v.MeshTime) > min(token.Until.Sub(token.Created)/3, maxTokenNotice):
			continue
		case v.MeshTime.Before(token.Until):
			state, w.Expires, isRefused = "expires at "+human.Time(token.Until), token.Until.UTC(), false
		default:
			state, w.Expires = "expired at "+human.Time(token.Until), token.Until.UTC()
		}
		effect := "; their backends then get no clients, so restart the agents with a new token before that"
		if isRefused {
			effect = ", so their heartbeats are refused and their backends expire; restart the agents with a new token, and this warning ends after " +
				v.HeartbeatTTL.String()
		}
		w.Text = "agents use the token " + use.token.Name + ", which " + state + effect
		if use.app != "" {
			w.Text = use.app + ": " + w.Text
		}
		if use.token.App != "" {
			w.Command += " --app " + shellescape.Quote(use.token.App)
		}
		if isRefused && v.hasLostItsBackends(use.app) {
			w.Severity = outage
		}
		all = append(all, w)
	}
	return all
}

// hasLostItsBackends reports whether all backends of an app are down, or gone: expired ones are deleted after ten TTLs.
func (v *view) hasLostItsBackends(app string) bool {
	isMeantToServe := func(b *mesh.Backend) bool { return b.IsEnabled() && !b.Draining }
	areGone := app != "" && !mesh.Any(v.snap.OfApp(app), isMeantToServe) && !v.unvisited()[app]
	return areGone || v.hasOnlyDownBackends(app)
}

func (v *view) hasOnlyDownBackends(app string) bool {
	a := v.apps()[app]
	return a.Serving == 0 && len(a.Down) > 0
}
