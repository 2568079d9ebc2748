package main

import (
	"io"
	"time"

	"github.com/edgeproxy/edgeproxy/internal/text/timetext"
	"github.com/rs/zerolog"
)

// newLogger returns a logger that writes text on a terminal and JSON elsewhere, unless format says otherwise.
func (c *cli) newLogger(w io.Writer, format string) zerolog.Logger {
	// zerolog has these settings only for the whole process.
	zerolog.ErrorFieldName = "err"
	zerolog.TimeFieldFormat = "2006-01-02T15:04:05.000Z07:00"
	zerolog.TimestampFunc = func() time.Time { return time.Now().UTC() }
	if format == "console" || format == "auto" && isTerminal(w) {
		w = zerolog.ConsoleWriter{Out: w, TimeFormat: timetext.ClockLayout, TimeLocation: time.UTC, NoColor: !c.hasColours(w)}
	}
	return zerolog.New(w).With().Timestamp().Logger()
}

// setLevel sets the log level of the process. Loggers are values, so a reload could not change the
// level of their copies. Package config has checked the level.
func setLevel(level string) {
	if l, err := zerolog.ParseLevel(level); err == nil {
		zerolog.SetGlobalLevel(l)
	}
}
