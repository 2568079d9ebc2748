// Package metrics answers GET /metrics: it reads the counters of all parts of a POP.
//
//	handler := metrics.Handler(cfg, parts, pop, log)
//
// docs/reference/metrics.md is made from the calls of desc and descBackend.
package metrics

import (
	"net/http"
	"strings"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/crdt/sqlite"
	"github.com/edgeproxy/edgeproxy/geo/mmdb"
	"github.com/edgeproxy/edgeproxy/health/monitor"
	"github.com/edgeproxy/edgeproxy/internal/logwriter"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/node/internal/anycast"
	"github.com/edgeproxy/edgeproxy/node/internal/certs"
	"github.com/edgeproxy/edgeproxy/node/internal/dns"
	"github.com/edgeproxy/edgeproxy/node/internal/links"
	"github.com/edgeproxy/edgeproxy/node/internal/meshwide"
	"github.com/edgeproxy/edgeproxy/node/internal/registry"
	"github.com/edgeproxy/edgeproxy/node/internal/replication"
	"github.com/edgeproxy/edgeproxy/node/internal/status/events"
	"github.com/edgeproxy/edgeproxy/node/internal/status/failures"
	"github.com/edgeproxy/edgeproxy/node/internal/status/losses"
	"github.com/edgeproxy/edgeproxy/node/internal/status/warnings"
	"github.com/edgeproxy/edgeproxy/proxy"
	"github.com/edgeproxy/edgeproxy/proxy/backlog"
	"github.com/edgeproxy/edgeproxy/proxy/route"
	"github.com/edgeproxy/edgeproxy/proxy/route/affinity"
	"github.com/edgeproxy/edgeproxy/wg/overlay"
	"github.com/klauspost/compress/gzip"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"
	"github.com/prometheus/client_golang/prometheus/promhttp"
	"github.com/rs/zerolog"
)

// Config has the properties of a POP that do not change.
type Config struct {
	Version, Node, Region string
	MaxBackends           int  // with more backends there are no metrics of single ones
	Forwards              bool // the DNS server passes queries for other names on
}

// Parts are the parts of a POP that the metrics are read from.
type Parts struct {
	Router        *route.Router
	Keys          *affinity.Table
	Server        *proxy.Server
	Health        *monitor.Monitor
	Countries     *mmdb.Resolver
	Certificates  *certs.Certificates
	Events        *events.Feed
	Losses        *losses.Monitor
	Outcomes      *failures.Monitor
	Warnings      *warnings.Tracker
	Overlay       *overlay.Overlay
	Links         *links.Links
	Gates         *backlog.Gates
	Registrations *registry.Counts
	Rights        *meshwide.EscrowClient // nil without strict limits
	DNS           *dns.Server            // nil if DNS is off
	Announcer     *anycast.Announcer     // nil without an anycast address
}

// POP is the POP as a whole.
type POP interface {
	// NotReady returns the reasons why no traffic should be sent to the POP.
	NotReady() []string
	// Faults returns the faults of the listeners of all live POPs.
	Faults() []mesh.Fault
	// Unusable returns the apps that have a listener, each with a warning if no client can use it.
	Unusable() map[string]api.Warning
	// Reads returns the number of times that the routing tables were read.
	Reads() uint64
	// Replication returns the replication of the database, or nil if the database is
	// read-only.
	Replication() *replication.Replication
}

// Handler returns the handler for /metrics. Each POP has a registry of its own, so that
// several can run in one process.
func Handler(cfg Config, parts Parts, pop POP, log zerolog.Logger) http.Handler {
	process := prometheus.NewRegistry()
	process.MustRegister(collectors.NewGoCollector(), collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}))
	return &collector{cfg, parts, pop, promhttp.HandlerFor(process, promhttp.HandlerOpts{ErrorLog: promErrors{log}}), log}
}

type promErrors struct{ log zerolog.Logger }

func (p promErrors) Println(v ...any) { p.log.Error().Interface("err", v).Msg("cannot serve metrics") }

// collector reads the counters when metrics are requested, so that counting costs a
// connection only an atomic add.
type collector struct {
	cfg     Config
	parts   Parts
	pop     POP
	process http.Handler // serves the metrics of Go and of the process
	log     zerolog.Logger
}

// compressed writes a response through gzip.
type compressed struct {
	http.ResponseWriter
	gzip *gzip.Writer
}

func (c compressed) Write(b []byte) (int, error) { return c.gzip.Write(b) }

// ServeHTTP responds with the metrics of the process, of the POP, and of the backends.
func (c *collector) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if strings.Contains(r.Header.Get("Accept-Encoding"), "gzip") {
		w.Header().Set("Content-Encoding", "gzip")
		z, _ := gzip.NewWriterLevel(w, gzip.BestSpeed) // fails for no level that exists
		defer z.Close()
		w = compressed{w, z}
	}
	r = r.Clone(r.Context())
	r.Header.Del("Accept") // all parts must have the text format
	r.Header.Del("Accept-Encoding")
	c.process.ServeHTTP(w, r)
	out := page{}
	c.collect(out)
	err := out.writeTo(w)
	if err == nil {
		err = c.writeBackendMetrics(w)
	}
	if err != nil {
		c.log.Debug().Err(err).Msg("cannot send the complete metrics response")
	}
}

var (
	descBuild    = desc("build_info", "Always 1. The labels give the version, POP name, region and SQLite driver.", "version", "node", "region", "sqlite_driver")
	descReady    = desc("ready", "1 while GET /ready returns 200.")
	descActive   = desc("connections", "Client connections open now.")
	descAccepted = desc("connections_accepted_total", "Client connections accepted.")
	descEnded    = desc("connections_ended_total", "Client connections ended, by reason.", "end")
	descAccErr   = desc("accept_errors_total", "Failures to accept a client connection; each pauses accepting for a moment.")
	descAccPause = desc("accept_pauses_total", "Times that the POP paused accepting because it had reached its connection limit.")
	descRights   = desc("right_waits_total", "With strict_limits: connections that waited until this POP got a connection slot (right) for a backend.")
	descConnect  = desc("backend_connect_duration_seconds", "Duration of successful connection attempts to backends.")
	descBindings = desc("bindings", "Clients and affinity keys that are bound to a backend. Expired bindings count until the next cleanup.")
	descService  = desc("service_connections", "Client connections open now through this POP's listeners for the service.", "app")
	descCert     = desc("certificate_not_after_timestamp_seconds", "When the certificate expires.", "file")
	descCertFrom = desc("certificate_not_before_timestamp_seconds", "When a certificate from ACME became valid.", "file")
	descCertBad  = desc("certificate_problems", "Certificate files with a problem, and ACME orders that fail. edgeproxy status shows the reasons.")
	descFault    = desc("listener_fault", "1 for each address at which a POP cannot serve a service as configured. Covers all live POPs.", "pop", "app", "listen")
	descProblems = desc("rows_left_out", "Rows of the routing database that are invalid or have an invalid field.", "table")
	descReads    = desc("database_reads_total", "Times that this POP read the tables of the routing database.")
	descWatchers = desc("watchers", "Open watch streams (GET /api/v1/watch).")
	descDropped  = desc("log_lines_dropped_total", "Log lines that were lost, because their reader was too slow or the write failed.")
	descGeo      = desc("geo_built_timestamp_seconds", "When the country database in use was built.", "source")
	descGeoOK    = desc("geo_reload_ok", "0 if the last reload of the country database failed.")

	descChecks = desc("health_checks_total", "Health checks that this POP ran, by result.", "result")
)

// collect adds all metrics except those of single backends.
func (c *collector) collect(out page) {
	out.gauge(descBuild, 1, c.cfg.Version, c.cfg.Node, c.cfg.Region, sqlite.Driver)
	out.gauge(descReady, boolValue(len(c.pop.NotReady()) == 0))
	out.gauge(descBindings, float64(c.parts.Router.Bindings()))
	out.counter(descReads, float64(c.pop.Reads()))
	out.gauge(descWatchers, float64(c.parts.Events.Watchers()))
	out.gauge(descGeo, float64(c.parts.Countries.Info().Built.Unix()), c.parts.Countries.Info().Source)
	out.gauge(descGeoOK, boolValue(c.parts.Countries.Err() == nil))
	dropped, _ := logwriter.Dropped()
	out.counter(descDropped, float64(dropped))

	st := c.parts.Server.Metrics.Stats()
	out.gauge(descActive, float64(st.Active))
	out.counter(descAccepted, float64(st.Accepted))
	out.counter(descAccErr, float64(st.AcceptErrors))
	out.counter(descAccPause, float64(st.AcceptPauses))
	out.counter(descRights, float64(st.RightWaits))
	for how, count := range st.Ended {
		out.counter(descEnded, float64(count), how)
	}
	out.histogram(descConnect, proxy.ConnectBounds[:], st.Connects[:], st.ConnectSum)
	c.requests(out)
	c.outcomes(out)
	c.affinityKeys(out)

	left := map[string]int{sqlite.Backends.Name: 0, sqlite.BackendOptions.Name: 0, sqlite.BackendPops.Name: 0, sqlite.Services.Name: 0, sqlite.PopMaintenance.Name: 0, sqlite.DNSRecords.Name: 0, sqlite.ServiceCerts.Name: 0, sqlite.ServiceOptions.Name: 0, sqlite.Options.Name: 0, sqlite.ClientRules.Name: 0, sqlite.Registrations.Name: 0}
	last := mesh.Problem{}
	for _, p := range c.parts.Router.Snapshot().Problems {
		if p.Table != last.Table || p.ID != last.ID { // otherwise it is another problem of the same row
			left[p.Table]++
		}
		last = p
	}
	for table, count := range left {
		out.gauge(descProblems, float64(count), table)
	}
	ok, failed := c.parts.Health.Checks()
	out.counter(descChecks, float64(ok), "ok")
	out.counter(descChecks, float64(failed), "failed")
	for app, open := range c.parts.Server.ServiceConnections() {
		out.gauge(descService, float64(open), app)
	}
	bad, listed := 0, map[string]bool{}
	for _, c := range c.parts.Certificates.List() {
		if c.Problem != "" {
			bad++
		} else if !listed[c.File] { // a spare certificate can have the names of another one
			listed[c.File] = true
			out.gauge(descCert, float64(c.NotAfter.Unix()), c.File)
			if strings.HasPrefix(c.File, certs.OrderedPrefix) {
				out.gauge(descCertFrom, float64(c.NotBefore.Unix()), c.File)
			}
		}
	}
	out.gauge(descCertBad, float64(bad))
	seen := map[[3]string]bool{}
	for _, f := range c.pop.Faults() {
		if key := [3]string{f.POP, f.App, f.Listen}; !seen[key] {
			seen[key] = true
			out.gauge(descFault, 1, f.POP, f.App, f.Listen)
		}
	}
	c.apps(out)
	c.registry(out)
	c.overlay(out)
	c.links(out)
	c.anycast(out)
	c.dns(out)
	if c.pop.Replication() != nil {
		c.mesh(out)
	}
}

func boolValue(b bool) float64 {
	if b {
		return 1
	}
	return 0
}

var descAnycast = desc("anycast_announced", "Whether this POP announces its anycast address.")

// anycast collects the metric of the anycast address.
func (c *collector) anycast(out page) {
	out.gauge(descAnycast, boolValue(c.parts.Announcer.Announced()))
}
