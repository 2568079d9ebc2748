package wake

import (
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/edgeproxy/edgeproxy/mesh"
)

// ErrNotNow is the result of a stop command that keeps its backend awake on purpose.
var ErrNotNow = errors.New("the backend is busy")

// command holds the progress and the result of a start or stop command.
type command struct {
	began       time.Time
	agreesSince time.Time // since when the check has shown its effect; zero if it does not
	isRunning   bool
	err         error
	output      string
}

// agreesFor records whether the check shows the effect of the command, and returns for how long it has.
func (c *command) agreesFor(agrees bool, now time.Time) time.Duration {
	switch {
	case !agrees:
		c.agreesSince = time.Time{}
		return 0
	case c.agreesSince.IsZero():
		c.agreesSince = now
	}
	return now.Sub(c.agreesSince)
}

// describeStop returns why a stop with this time limit has failed, or "" if it has refused on purpose.
func (c *command) describeStop(limit time.Duration) string {
	const what = "stop failed"
	switch {
	case errors.Is(c.err, ErrNotNow):
		return ""
	case c.err != nil:
		return c.describe(what, c.err.Error())
	case c.isRunning:
		return c.describe(what, fmt.Sprintf("killed after %.0f s", limit.Seconds()))
	}
	return c.describe(what, fmt.Sprintf("still running after %.0f s", limit.Seconds()))
}

// describe returns a failure with its cause, and as many of the output's last words as fit into a row.
func (c *command) describe(what, cause string) string {
	text := what + " (" + cause + ")"
	room := mesh.MaxFailing - len(mesh.Starting+": "+text+": ")
	words := strings.Fields(c.output)
	for len(words) > 1 && len(strings.Join(words, " ")) > room {
		words = words[1:]
	}
	if len(words) == 0 {
		return text
	}
	return text + ": " + strings.Join(words, " ")
}
