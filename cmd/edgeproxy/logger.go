package main

import (
	"io"
	stdlog "log"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/edgeproxy/edgeproxy/internal/human"
	"github.com/edgeproxy/edgeproxy/internal/logwriter"
	"github.com/rs/zerolog"
)

// newDaemonLogger returns a logger to stderr. If the reader of stderr stalls or is gone, lines are lost but the
// process goes on.
func (c *cli) newDaemonLogger(format string) (log zerolog.Logger) {
	file, ok := c.stderr.(*os.File)
	if !ok {
		return c.newLogger(c.stderr, format)
	}
	signal.Ignore(syscall.SIGPIPE)
	c.logWriter = logwriter.New(file, func(dropped int) {
		log.Error().Int("lines", dropped).Msg("log lines were dropped, because the reader of the log was too slow")
	})
	stdlog.SetOutput(c.logWriter) // net/http writes some lines there
	log = c.newLogger(c.logWriter, format)
	return log
}

// newLogger returns a logger to w, which leads to stderr. It writes text on a terminal and JSON elsewhere, unless
// format says otherwise.
func (c *cli) newLogger(w io.Writer, format string) zerolog.Logger {
	// zerolog has these settings only for the whole process.
	zerolog.ErrorFieldName = "err"
	zerolog.TimeFieldFormat = "2006-01-02T15:04:05.000Z07:00"
	zerolog.TimestampFunc = func() time.Time { return time.Now().UTC() }
	if format == "console" || format == "auto" && isTerminal(c.stderr) {
		w = zerolog.ConsoleWriter{Out: w, TimeFormat: human.ClockLayout, TimeLocation: time.UTC, NoColor: !c.hasColours(c.stderr)}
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
