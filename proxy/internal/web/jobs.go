package web

import (
	"cmp"
	"net/http"
	"time"

	"github.com/edgeproxy/edgeproxy/proxy/route"
	"github.com/edgeproxy/edgeproxy/proxy/route/outlier"
)

// A job is a POST to a service with the option long_jobs. Its wait says nothing about the backend (progress.go), it keeps
// its slot without a client (cancelled.go), and a drain lets its events finish (drain.go).

// isJob reports whether a request to the site is a job.
func (s *Site) isJob(r *http.Request) bool { return s.service.LongJobs && r.Method == http.MethodPost }

// jobTime returns how long a request may work, or 0 if it is no job.
func (s *Site) jobTime(r *http.Request) time.Duration {
	if !s.isJob(r) {
		return 0
	}
	return cmp.Or(s.service.AnswerTimeout, s.service.IdleTimeout, s.server.Settings().IdleTimeout)
}

// noteLostJob starts a comparison of a backend at which a job has timed out. A queue keeps a hung worker full,
// so being full no longer excuses its probes.
func (s *Server) noteLostJob(c route.Choice) {
	c.Slot.Visits().SetLostJob(true)
	s.Outliers.Doubt(c.Backend, c.Slot, outlier.Cause{ByWait: true}, time.Now())
}
