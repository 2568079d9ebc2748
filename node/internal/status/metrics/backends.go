package metrics

import (
	"bufio"
	"io"
	"strconv"
	"time"

	"github.com/edgeproxy/edgeproxy/proxy/route"
)

// backendMetric is a metric that each backend has.
type backendMetric struct {
	*metric
	kind string
}

// descBackend declares a metric. Its samples have their labels in the order of the arguments.
func descBackend(name, help, kind string, labels ...string) backendMetric {
	return backendMetric{newMetric(name, help, labels), kind}
}

var (
	descBConns   = descBackend("backend_connections", "Connections of this POP to the backend, including connection attempts in progress.", "gauge", "backend", "app", "region")
	descBMesh    = descBackend("backend_mesh_connections", "Connections of all POPs to the backend. Other POPs count with their last report.", "gauge", "backend", "app", "region")
	descBUp      = descBackend("backend_up", "1 if the backend takes new connections.", "gauge", "backend", "app", "region")
	descBRights  = descBackend("backend_rights", "With strict_limits: connection slots (rights) that this POP holds for the backend. The label home is the POP that grants them.", "gauge", "backend", "home")
	descBPicks   = descBackend("backend_picks_total", "Times the backend was picked, by tier: 0 is the client's region, 1 the POP's region, 2 any other region.", "counter", "backend", "tier")
	descBFail    = descBackend("backend_connect_failures_total", "Failed connection attempts to the backend.", "counter", "backend")
	descBFull    = descBackend("backend_full_answers_total", "Times the backend's POP had no slot for a TCP client.", "counter", "backend")
	descBLinks   = descBackend("backend_link_slots", "At the backend's POP: slots that TCP clients of other POPs hold.", "gauge", "backend")
	descBEject   = descBackend("backend_ejections_total", "Times the backend was taken out of use for a while (ejected), because connection attempts failed or as an outlier.", "counter", "backend")
	descBOutlier = descBackend("backend_outlier", "1 if this POP has ejected the backend because it fails requests that another backend serves.", "gauge", "backend", "app", "region")
	descBVerdict = descBackend("backend_verdict", "Result of one POP's health checks of the backend: 1 is up, 0 is down.", "gauge", "backend", "checker")
	descBBytes   = descBackend("backend_bytes_total", "Bytes relayed, by direction: in is to the backend, out is from the backend.", "counter", "backend", "direction")
	descBRTT     = descBackend("backend_connect_seconds", "Number and duration of successful connection attempts to the backend.", "summary", "backend")
	descBRTTLast = descBackend("backend_last_connect_seconds", "Duration of the last successful connection attempt to the backend.", "gauge", "backend")
)

// backendSamples has the data for the metrics of one backend.
type backendSamples struct {
	route.SlotStats
	place []string // its id, app and region
	up    bool
}

// backendWriter writes samples as they are made, so that they are never all in memory.
type backendWriter struct {
	out    *bufio.Writer // Flush returns its errors
	metric *metric
}

// begin starts the samples of a metric.
func (w *backendWriter) begin(m backendMetric) {
	w.metric = m.metric
	_, _ = w.out.Write(m.appendHeader(nil, m.kind))
}

// sample writes one value. suffix belongs to the name.
func (w *backendWriter) sample(suffix string, value float64, labels ...string) {
	_, _ = w.out.Write(w.metric.appendSample(w.out.AvailableBuffer(), sample{suffix: suffix, value: value}, labels))
}

// writeBackendMetrics writes the metrics that each backend has, unless there are too many backends.
func (c *collector) writeBackendMetrics(out io.Writer) error {
	snap, now := c.parts.Router.Snapshot(), time.Now()
	if snap.Backends.Len() > c.cfg.MaxBackends {
		return nil
	}
	rows := make([]backendSamples, 0, snap.Backends.Len())
	for _, s := range c.parts.Router.Slots.Stats() {
		if b, ok := snap.Backend(s.ID); ok {
			_, _, why := c.parts.Router.Load(b, now)
			rows = append(rows, backendSamples{s, []string{b.ID, b.App, string(b.Region)}, why == route.Included})
		}
	}
	w := &backendWriter{out: bufio.NewWriterSize(out, 64<<10)}
	each := func(d backendMetric, write func(*backendSamples)) {
		w.begin(d)
		for i := range rows {
			write(&rows[i])
		}
	}
	each(descBConns, func(r *backendSamples) { w.sample("", float64(r.Connections), r.place...) })
	each(descBMesh, func(r *backendSamples) { w.sample("", float64(r.Connections+r.Others), r.place...) })
	each(descBUp, func(r *backendSamples) { w.sample("", boolValue(r.up), r.place...) })
	each(descBRights, func(r *backendSamples) {
		if home, rights := c.parts.Rights.Home(r.ID); home != "" {
			w.sample("", float64(rights), r.ID, home)
		}
	})
	each(descBPicks, func(r *backendSamples) {
		for tier, picks := range r.Picks {
			w.sample("", float64(picks), r.ID, strconv.Itoa(tier))
		}
	})
	each(descBFail, func(r *backendSamples) { w.sample("", float64(r.Failures), r.ID) })
	each(descBFull, func(r *backendSamples) { w.sample("", float64(r.FullAnswers), r.ID) })
	each(descBLinks, func(r *backendSamples) { w.sample("", float64(r.LinkSlots), r.ID) })
	each(descBEject, func(r *backendSamples) { w.sample("", float64(r.Ejections), r.ID) })
	each(descBOutlier, func(r *backendSamples) {
		w.sample("", boolValue(c.parts.Server.Outliers().EjectionOf(r.ID) != nil), r.place...)
	})
	each(descBVerdict, func(r *backendSamples) {
		for _, v := range c.parts.Health.Verdicts(r.ID) {
			w.sample("", boolValue(v.Up), r.ID, v.POP)
		}
	})
	each(descBBytes, func(r *backendSamples) {
		w.sample("", float64(r.BytesIn), r.ID, "in")
		w.sample("", float64(r.BytesOut), r.ID, "out")
	})
	each(descBRTT, func(r *backendSamples) {
		w.sample("_sum", r.RTTSum.Seconds(), r.ID)
		w.sample("_count", float64(r.Connects), r.ID)
	})
	each(descBRTTLast, func(r *backendSamples) { w.sample("", r.RTTLast.Seconds(), r.ID) })
	return w.out.Flush()
}
