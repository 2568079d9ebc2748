package lab

import (
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"
)

// Step is one step of a script: a verb and its arguments. If arguments are missing, the lab chooses
// them by its seed.
type Step struct {
	Verb string
	Args []string
}

func (s Step) String() string { return strings.Join(append([]string{s.Verb}, s.Args...), " ") }

// verb describes a verb of the script language.
type verb struct {
	name    string
	args    string // arguments, for the help
	maxArgs int
	help    string
}

var verbs = []verb{
	{"kill", "[BACKEND]", 1, "kill a backend; its clients must not notice"},
	{"kill", "POP", 1, "lose a POP for a while; the team must get alerts"},
	{"revive", "[BACKEND]", 1, "restart a killed backend; clients must return to it"},
	{"cut", "[POP]", 1, "cut a POP off from the mesh; both sides must serve"},
	{"heal", "[POP]", 1, "reconnect the POP; all writes must reach all POPs"},
	{"weight", "[BACKEND [N]]", 2, "change a weight on one POP; all POPs must apply it"},
	{"drain", "[REGION]", 1, "drain a region; it must get no new clients"},
	{"undrain", "[REGION]", 1, "end the drain; clients must return"},
	{"maintain", "[POP]", 1, "put a POP in maintenance; other POPs must take over"},
	{"enable", "[POP]", 1, "end the maintenance; the POP must get clients again"},
	{"join", "[PLACE]", 1, "add a POP, for example in us-sjc; it must serve"},
	{"rush", "", 0, "send a crowd through all POPs; one limit must hold"},
	{"break", "[BACKEND]", 1, "let a web backend answer 500; all POPs must drop it"},
	{"wait", "DURATION", 1, "pause, for example for 500ms or 2s"},
}

// ScriptHelp returns a list of the verbs for the user.
func ScriptHelp() string {
	var b strings.Builder
	for _, v := range verbs {
		fmt.Fprintf(&b, "  %-22s  %s\n", strings.TrimSpace(v.name+" "+v.args), v.help)
	}
	return b.String()
}

// ParseScript parses a script. Steps are separated by commas or line breaks, and # starts a
// comment. It returns an error for unknown verbs and invalid arguments, and if there is no step.
func ParseScript(text string) ([]Step, error) {
	var steps []Step
	number := 0
	for line := range strings.Lines(text) {
		number++
		line, _, _ = strings.Cut(line, "#")
		for part := range strings.SplitSeq(line, ",") {
			fields := strings.Fields(part)
			if len(fields) == 0 {
				continue
			}
			s := Step{Verb: fields[0], Args: fields[1:]}
			if err := s.check(); err != nil {
				return nil, fmt.Errorf("line %d, %q: %w", number, s, err)
			}
			steps = append(steps, s)
		}
	}
	if len(steps) == 0 {
		return nil, errors.New("the lab script has no steps")
	}
	return steps, nil
}

// maxWeight is low enough that a backend with this weight stays below its hard limit during a
// crowd.
const maxWeight = 10

func (s Step) check() error {
	i := slices.IndexFunc(verbs, func(v verb) bool { return v.name == s.Verb })
	if i < 0 {
		names := make([]string, len(verbs))
		for i, v := range verbs {
			names[i] = v.name
		}
		return fmt.Errorf("no such step or file; the steps of a lab script are %s", strings.Join(slices.Compact(names), ", "))
	}
	if len(s.Args) > verbs[i].maxArgs {
		return fmt.Errorf("too many arguments; usage: %s", strings.TrimSpace(s.Verb+" "+verbs[i].args))
	}
	if s.Verb == "wait" {
		if _, err := s.duration(); err != nil {
			return err
		}
	}
	if s.Verb == "weight" && len(s.Args) == 2 {
		if n, err := strconv.ParseInt(s.Args[1], 10, 32); err != nil || n < 1 || n > maxWeight {
			return fmt.Errorf("weight %q: must be 1 to %d", s.Args[1], maxWeight)
		}
	}
	return nil
}

// duration returns the duration of a wait step.
func (s Step) duration() (time.Duration, error) {
	if len(s.Args) == 0 {
		return 0, fmt.Errorf("the duration is missing; for example: wait 2s")
	}
	d, err := time.ParseDuration(s.Args[0])
	if err != nil || d < 0 || d > time.Hour {
		return 0, fmt.Errorf("invalid duration %q: use at most 1h, such as 500ms or 2s", s.Args[0])
	}
	return d, nil
}

// arg returns the i-th argument, or "" if it is missing.
func (s Step) arg(i int) string {
	if i < len(s.Args) {
		return s.Args[i]
	}
	return ""
}

// scriptPart is a part of the default script that also makes sense alone.
type scriptPart struct {
	name        string
	steps       []Step
	duration    time.Duration // approximate
	settleTime  time.Duration // time from its start until all its effects have ended
	minPOPs     int
	minBackends int
}

// defaultParts are the parts of the default script. POPs try a revived backend again ten seconds
// after they have noticed its death. So the first part needs a long time until its effects have
// ended.
var defaultParts = []scriptPart{
	{"a backend dies and comes back", []Step{{Verb: "kill"}, {Verb: "revive"}}, 1500 * time.Millisecond, 14 * time.Second, 1, 2},
	{"a crowd meets one limit", []Step{{Verb: "rush"}}, time.Second, 0, 1, 1},
	{"a POP is cut off and reconnected", []Step{{Verb: "cut"}, {Verb: "heal"}}, 2500 * time.Millisecond, 0, 2, 1},
	{"a weight changes", []Step{{Verb: "weight"}}, 2500 * time.Millisecond, 0, 1, 1},
	{"a region is drained", []Step{{Verb: "drain"}, {Verb: "undrain"}}, time.Second, 0, 2, 2},
	{"another POP joins", []Step{{"join", []string{"us-sjc"}}}, 1500 * time.Millisecond, 0, 1, 1},
	{"a POP is taken out of service", []Step{{Verb: "maintain"}, {Verb: "enable"}}, time.Second, 0, 2, 1},
	{"a backend answers 500", []Step{{Verb: "break"}}, 6 * time.Second, 0, 2, 1},
}

// defaultScript returns the steps of all parts that fit into the given duration. notPlayed names
// the other parts, with the reason.
func defaultScript(length time.Duration, pops, backends int) (steps []Step, notPlayed []string) {
	const pause = 300 * time.Millisecond
	start := 500 * time.Millisecond
	steps = []Step{{"wait", []string{start.String()}}}
	for _, part := range defaultParts {
		switch {
		case pops < part.minPOPs || backends < part.minBackends:
			notPlayed = append(notPlayed, fmt.Sprintf("%s: needs %d POPs and %d backends", part.name, part.minPOPs, part.minBackends))
		case start+max(part.duration, part.settleTime) > length:
			notPlayed = append(notPlayed, fmt.Sprintf("%s: needs %s more run time", part.name, (start+max(part.duration, part.settleTime)-length).Round(100*time.Millisecond)))
		default:
			steps = append(append(steps, part.steps...), Step{"wait", []string{pause.String()}})
			start += part.duration + pause
		}
	}
	return steps, notPlayed
}
