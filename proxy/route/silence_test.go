package route

import (
	"testing"

	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/proxy/route/silence"
)

func TestAlternativesToASilentBackend(t *testing.T) {
	row := func(app, region, ip string) []any {
		return []any{"other", app, region, ip, int64(80), nil, nil, nil, int64(1), nil}
	}
	equal := row("web", "eu", "192.0.2.2")
	for name, c := range map[string]struct {
		other   []any
		prepare func(*Router)
		want    silence.Alternative
	}{
		"equal":               {other: equal, want: silence.EqualBackend},
		"in another region":   {other: row("web", "us", "192.0.2.2"), want: silence.AnyBackend},
		"of the fallback":     {other: row("sorry", "eu", "192.0.2.2"), want: silence.AnyBackend},
		"of another service":  {other: row("db", "eu", "192.0.2.2")},
		"on the same machine": {other: row("web", "eu", "192.0.2.1")},
		"full":                {equal, func(r *Router) { r.Slots.Inherit("other", 1) }, silence.AnyBackend},
		"failing":             {equal, func(r *Router) { r.failConnects("other", 1) }, silence.NoAlternative},
		"in doubt":            {equal, func(r *Router) { r.Slots.Get("other").Silence().BeginDoubt(silence.Path{}, 0) }, silence.NoAlternative},
	} {
		service := make([]any, len(mesh.ServiceColumns))
		service[0] = "web"
		rows := mesh.Rows{Services: [][]any{service}, NamedOptions: [][]any{{"services/web/fallback", "sorry"}},
			Backends: [][]any{{"silent", "web", "eu", "192.0.2.1", int64(81), nil, nil, nil, nil, nil}, c.other}}
		r := newRouter(mesh.NewSnapshot(mesh.POP{Node: "eu-1", Region: "eu"}, rows, nil))
		if c.prepare != nil {
			c.prepare(r)
		}
		b, _ := r.Snapshot().Backend("silent")
		if got := r.AlternativeTo(b, webClient, false, noon); got != c.want {
			t.Errorf("a backend that is %s counts as %d, want %d", name, got, c.want)
		}
		if picked := r.PickEqual(b, webClient, noon, 1).Backend; (picked != nil) != (c.want == silence.EqualBackend) || picked != nil && picked.ID != "other" {
			t.Errorf("beside a backend that is %s, PickEqual takes %v", name, picked)
		}
	}
}
