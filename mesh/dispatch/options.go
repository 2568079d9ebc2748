package dispatch

import (
	"cmp"
	"reflect"
	"slices"
	"strings"

	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/mesh/schema"
)

// Switches are the keys of the options that a target without http can turn off. It stores 0 for that.
var Switches = []string{
	"buffer", "compress", "cache", "early_hints", "replay", "early_data", "access_log", "affinity_cookie", "free_streams",
	"retry", "long_jobs", "regional_queues",
}

// inherited are the options that a target can get from its site.
var inherited = slices.DeleteFunc(mesh.Tables.Settings("services"), func(c schema.Column) bool {
	others := []string{"reuse", "keep_alive_ms", "answer_timeout_secs", "queue_timeout_secs", "connect_timeout_ms", "idle_timeout_secs", "error_page"}
	return !slices.Contains(Switches, c.Key()) && !slices.Contains(others, c.Key())
})

// Options returns the service by which the requests of a site go to a target. A target without http has each HTTP
// option and timeout of the site that it does not set itself. One with http has only those that cover the whole site.
func Options(site, target *mesh.Service) mesh.Service {
	v := *target
	if target.App == site.App {
		return v
	}
	keeps := func(key string) bool { return target.HTTP != "" || !slices.Contains(target.Off, key) }
	v.Routes = nil
	v.ConnectTimeout, v.IdleTimeout = cmp.Or(v.ConnectTimeout, site.ConnectTimeout), cmp.Or(v.IdleTimeout, site.IdleTimeout)
	v.Compress = v.Compress || site.Compress && keeps("compress")
	v.Cache = v.Cache || site.Cache && keeps("cache")
	v.EarlyHints = v.Cache && (v.EarlyHints || site.EarlyHints && keeps("early_hints"))
	v.AccessLog = v.AccessLog || site.AccessLog && keeps("access_log")
	if target.HTTP != "" {
		v.ErrorPage = site.ErrorPage
		return v
	}
	v.HTTP, v.ErrorPage = mesh.HTTP1, cmp.Or(v.ErrorPage, site.ErrorPage)
	v.KeepAlive, v.AnswerTimeout = cmp.Or(v.KeepAlive, site.KeepAlive), cmp.Or(v.AnswerTimeout, site.AnswerTimeout)
	v.QueueTimeout = cmp.Or(v.QueueTimeout, site.QueueTimeout)
	v.Buffer = v.Buffer || site.Buffer && keeps("buffer")
	v.AffinityCookie = v.AffinityCookie || site.AffinityCookie && keeps("affinity_cookie")
	v.FreeStreams = v.FreeStreams || site.FreeStreams && keeps("free_streams")
	v.Retry = v.Retry || site.Retry && keeps("retry")
	v.LongJobs = v.LongJobs || site.LongJobs && keeps("long_jobs")
	v.RegionalQueues = v.RegionalQueues || site.RegionalQueues && keeps("regional_queues")
	v.Replay = v.Replay || site.Replay && keeps("replay")
	v.EarlyData = v.EarlyData || site.EarlyData && keeps("early_data")
	if keeps("reuse") {
		v.Reuse = cmp.Or(v.Reuse, site.Reuse)
	}
	return v
}

// Options returns the service by which the requests of the way go to its target.
func (w Way) Options() mesh.Service {
	if w.RouterOptions != nil {
		return ReplayOptions(w.RouterOptions, w.Target)
	}
	return Options(w.Site, w.Target)
}

// Setting is an option that holds on a way.
type Setting struct {
	*schema.Column
	Value any    // as the API shows it; false if the target turns a switch off
	From  string // the app whose service sets it: the site, the router or the target
}

// Settings returns the HTTP options and timeouts of Options that the site or the target sets.
func (w Way) Settings() (all []Setting) {
	options := w.Options()
	for _, c := range inherited {
		s, isOff := Setting{&c, c.Field.Show(&options), w.Site.App}, w.Target.HTTP == "" && slices.Contains(w.Target.Off, c.Key())
		if s.Value == c.Field.Show(w.Target) {
			s.From = w.Target.App
		}
		if w.RouterOptions != nil && (c.Key() != "access_log" || !w.Target.AccessLog) {
			s.From, isOff = w.RouterOptions.App, false
		}
		if isOff && c.Key() == "reuse" {
			s.Value = mesh.ReuseAlways
		}
		if isOff || !reflect.ValueOf(s.Value).IsZero() {
			all = append(all, s)
		}
	}
	return all
}

// Differences returns the flags of the Options in which two versions of a target differ.
func Differences(site, a, b *mesh.Service) (flags []string) {
	a, b = new(Options(site, a)), new(Options(site, b))
	for _, c := range inherited {
		if c.Field.Show(a) != c.Field.Show(b) {
			flags = append(flags, Flag(&c))
		}
	}
	return flags
}

// Flag returns the flag that sets an option, with its dashes.
func Flag(c *schema.Column) string {
	return "--" + cmp.Or(c.Flag, strings.ReplaceAll(c.Key(), "_", "-"))
}
