package membership

import (
	"strings"
	"sync"
	"time"
	"unicode"

	"github.com/rs/zerolog"
)

// Each kind of warning may be logged warningBurst times, and then once per refillInterval, because
// anyone who can send packets to the port can cause warnings.
const (
	warningBurst   = 5
	refillInterval = time.Minute
	maxKinds       = 32 // of warnings with a quota of their own; all others share one
)

// logWriter parses the lines that serf and memberlist log, "[WARN] serf: text", and logs them with
// a level. Their warnings and errors become warnings, because the mesh recovers by itself or the
// caller gets an error. All other lines become debug messages.
type logWriter struct {
	log zerolog.Logger

	mu     sync.Mutex
	quotas map[string]*quota
}

// quota limits one kind of warning.
type quota struct {
	remaining  int
	refilledAt time.Time // when remaining was last increased
	suppressed int       // number of warnings dropped since the last one that was logged
}

func newLogWriter(log zerolog.Logger) *logWriter {
	return &logWriter{log: log, quotas: make(map[string]*quota)}
}

// Write logs one line. It always succeeds.
func (w *logWriter) Write(b []byte) (int, error) {
	level, component, text := parseLine(string(b))
	if level != zerolog.WarnLevel {
		w.log.Debug().Str("library", component).Str("text", text).Msg("message from the gossip library")
		return len(b), nil
	}
	if suppressed, ok := w.allow(messageKind(text), time.Now()); ok {
		event := w.log.Warn().Str("library", component).Str("text", explainKeyQuery(text))
		if suppressed > 0 {
			event = event.Int("held_back", suppressed)
		}
		event.Msg("message from the gossip library")
	}
	return len(b), nil
}

// allow reports whether a warning of this kind may be logged now, and if so, how many were dropped
// before it.
func (w *logWriter) allow(kind string, now time.Time) (suppressed int, ok bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	q := w.quotas[kind]
	if q == nil {
		if len(w.quotas) >= maxKinds {
			kind = ""
		}
		if q = w.quotas[kind]; q == nil {
			q = &quota{remaining: warningBurst, refilledAt: now}
			w.quotas[kind] = q
		}
	}
	if refill := int(now.Sub(q.refilledAt) / refillInterval); refill > 0 {
		q.remaining, q.refilledAt = min(warningBurst, q.remaining+refill), now
	}
	if q.remaining == 0 {
		q.suppressed++
		return 0, false
	}
	q.remaining--
	suppressed, q.suppressed = q.suppressed, 0
	return suppressed, true
}

// parseLine splits "[LEVEL] component: text". Missing parts are DebugLevel and "gossip".
func parseLine(line string) (level zerolog.Level, component, text string) {
	level, component, text = zerolog.DebugLevel, "gossip", strings.TrimSpace(line)
	if rest, ok := strings.CutPrefix(text, "["); ok {
		if name, rest, ok := strings.Cut(rest, "]"); ok {
			text = strings.TrimSpace(rest)
			switch name {
			case "WARN", "ERR", "ERROR":
				level = zerolog.WarnLevel
			}
		}
	}
	if strings.HasSuffix(text, "Shutdown without a Leave") || strings.Contains(text, "Refuting an alive message") {
		level = zerolog.DebugLevel // both happen at every restart
	}
	for _, c := range []string{"serf", "memberlist"} {
		if rest, ok := strings.CutPrefix(text, c+":"); ok {
			return level, c, strings.TrimSpace(rest)
		}
	}
	return level, component, text
}

// messageKind returns the first three words of text, without those that have a digit or a quote, as
// these vary.
func messageKind(text string) string {
	var words []string
	for _, w := range strings.Fields(text) {
		if strings.ContainsFunc(w, func(r rune) bool { return unicode.IsDigit(r) || r == '\'' || r == '"' }) {
			continue
		}
		if words = append(words, w); len(words) == 3 {
			break
		}
	}
	return strings.Join(words, " ")
}
