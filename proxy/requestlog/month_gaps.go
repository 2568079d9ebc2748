package requestlog

import (
	"context"
	"errors"
	"os"
	"strings"
	"time"

	"github.com/edgeproxy/edgeproxy/internal/loops"
)

const (
	aliveInterval = time.Minute
	minDowntime   = aliveInterval + 5*time.Second

	// forgottenSubject begins the subject of the warning that AddForgotten records. The POP's name follows.
	forgottenSubject = "records of POP "
)

// RecordDowntime records the time before this process in which the POP self did not run. For the next process, it then
// touches an empty file until ctx ends. The records cannot tell that time, because an idle POP writes none.
func (m *Month) RecordDowntime(ctx context.Context, self, path string) {
	info, err := os.Stat(path)
	isWritable := touch(path) // otherwise the last process may not have touched it either
	if err == nil && isWritable && m.started.Sub(info.ModTime()) > minDowntime {
		m.AddWarning(PastWarning{Severity: outage, Subject: "POP " + self, Help: "pop-does-not-answer", State: Ended,
			Text: "POP " + self + " did not run", Began: info.ModTime(), LastSeen: m.started})
		m.save() // a crash must not lose it
	}
	defer touch(path)
	for loops.Sleep(ctx, aliveInterval) {
		touch(path)
	}
}

// touch reports whether it has set the time of the file. If not, as with a file of another user, it tries to remove it.
func touch(path string) bool {
	err := errors.Join(os.WriteFile(path, nil, 0o600), os.Chtimes(path, time.Time{}, time.Now()))
	if err != nil {
		_ = os.Remove(path) // a disk that fails has its own warning
	}
	return err == nil
}

// AddForgotten records that a POP was removed from the mesh, so that results for earlier times lack its part.
func (m *Month) AddForgotten(pop string) {
	now := time.Now()
	m.AddWarning(PastWarning{Severity: "risk", Subject: forgottenSubject + pop, Help: "pop-does-not-answer", State: Ended,
		Text: "POP " + pop + " was forgotten, so its earlier traffic and warnings are missing", Began: now, LastSeen: now})
}

// noteForgotten adds the POP of a warning by AddForgotten to the result, if the search would have covered it.
func (s *search) noteForgotten(w PastWarning) {
	pop, isForgotten := strings.CutPrefix(w.Subject, forgottenSubject)
	if isForgotten && s.POP == "" && !w.LastSeen.Before(s.since) {
		s.result.addForgotten(pop, w.LastSeen)
	}
}

func (r *Result) addForgotten(pop string, at time.Time) {
	if r.Forgotten == nil {
		r.Forgotten = map[string]time.Time{}
	}
	r.Forgotten[pop] = later(r.Forgotten[pop], at)
}

// mergeForgotten takes the forgotten POPs of all parts, except those that have returned with their records.
func (r *Result) mergeForgotten(parts []Result) {
	for _, part := range parts {
		for pop, at := range part.Forgotten {
			r.addForgotten(pop, at)
		}
	}
	for _, c := range r.POPs {
		if c.Since.Before(r.Forgotten[c.POP]) {
			delete(r.Forgotten, c.POP)
		}
	}
}
