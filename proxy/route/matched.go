package route

import (
	"cmp"
	"time"

	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/mesh/dispatch"
	"github.com/edgeproxy/edgeproxy/proxy/route/affinity"
	"github.com/edgeproxy/edgeproxy/proxy/route/internal/hashes"
)

// A rule of the option match can choose the app of a request (package match). The request then gets that app or the
// fallback, and no other: a test must never pass against the old version.

// matched is the part of a Query that a rule has decided. It is zero for all other clients.
type matched struct {
	app           string
	isDiverted    bool // see Query.IsDiverted
	hashesAddress bool // its address chooses its backend, without a binding
}

// matchedSplits returns the splits of the apps that the rules of a service name, or nil.
func matchedSplits(snap *mesh.Snapshot, way dispatch.Way) (splits map[string]*split) {
	for _, r := range dispatch.ActiveRules(way.Target) {
		if splits == nil {
			splits = map[string]*split{}
		}
		if splits[r.App] == nil {
			splits[r.App] = splitOf(dispatch.Matched(snap, way, r.App))
		}
	}
	return splits
}

// Match returns the query of a request that a rule sends to an app. token is its affinity cookie or "", and byCookie
// tells whether the service has that option.
func (r *Router) Match(q Query, app, token string, byCookie bool, now time.Time) Query {
	usual := cmp.Or(r.AppOfToken(q, token, now), r.UsualApp(q, now))
	beganDiverted := q.Key != 0 && r.keys.Get(affinity.Key{Service: q.App, Hash: divertedKey(app, q.Key)}, now) != ""
	isDiverted, hasAffinity := app != usual || beganDiverted, byCookie || r.keys.Keeps(q.App)
	q.matched = matched{app: app, isDiverted: isDiverted, hashesAddress: isDiverted && hasAffinity}
	q.Key = q.matched.ownKey(q.Key)
	return q
}

// RuleNeedsFallback is NeedsFallback for the requests that meet one of the service's rules.
func (r *Router) RuleNeedsFallback(service string, now time.Time) bool {
	t := r.table.Load()
	if sp := t.splits[service]; sp != nil {
		for _, ofRule := range sp.matched {
			if t.needsFallback(ofRule, now) {
				return true
			}
		}
	}
	return false
}

// IsDiverted reports whether a rule sends the request to another app than its client usually gets, or did so when
// its key was bound. It then neither reads nor changes the usual binding of its address, cookie or key. Otherwise one
// tester would move a whole office.
func (q Query) IsDiverted() bool { return q.matched.isDiverted }

// Unmatched returns the query without the decision of a rule, and without its key.
func (q Query) Unmatched() Query {
	q.matched, q.Key = matched{}, 0
	return q
}

// ownKey returns the key under which a request's affinity key is bound. So the testers of a room meet at the canary.
func (m matched) ownKey(hash uint64) uint64 {
	if hash == 0 || !m.isDiverted {
		return hash
	}
	return divertedKey(m.app, hash)
}

// divertedKey never returns 0.
func divertedKey(app string, hash uint64) uint64 { return hashes.Mix(hash^hashes.Of(app)) | 1 }

// admitsCookie reports whether the request may follow its affinity cookie to a backend.
func (m matched) admitsCookie(b *mesh.Backend) bool {
	isUsualApp := !m.isDiverted && m.app == b.App
	return m.app == "" || isUsualApp
}

// narrowed returns the split for the request. If its rule has just lost its effect, that is sp, which may be nil.
func (m matched) narrowed(sp *split) *split {
	if m.app == "" || sp == nil {
		return sp
	}
	return cmp.Or(sp.matched[m.app], sp)
}
