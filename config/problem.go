package config

import (
	"errors"
	"fmt"
	"strconv"
	"strings"
	"unicode"

	"github.com/edgeproxy/edgeproxy/internal/yamldoc"
)

// Problem is one mistake in the configuration, described for the person who made it.
type Problem struct {
	Key     string // of the setting; "" if it is about none
	Source  string // as written: --listen, EDGEPROXY_LISTEN_ADDR, or "listen_addr in /etc/edgeproxy.yaml, line 3"
	Value   string // as written, quoted and shortened; "the value" if it is secret, "" if there is none
	Message string // what is wrong, and what is allowed
	Hint    string // what to do next; may be empty
}

// String returns one line of printable text, whatever the file or the environment contains.
func (p Problem) String() string {
	s := p.Source + ": "
	if p.Value != "" {
		s += p.Value + " "
	}
	s += p.Message
	if p.Hint != "" {
		s += "; " + p.Hint
	}
	return printable(s)
}

// Problems is the error of Load: everything that is wrong, at once.
type Problems []Problem

// Error returns one line for each problem.
func (ps Problems) Error() string {
	lines := make([]string, len(ps))
	for i, p := range ps {
		lines[i] = p.String()
	}
	return strings.Join(lines, "\n")
}

// maxProblems limits what is reported of one file, because a wrong file could cause 100,000 lines.
const maxProblems = 20

// fault is a problem before its setting and source are known.
type fault struct {
	what, hint string
	entry      *pair // the entry of a mapping that it is about
}

func (f fault) Error() string { return f.what }

func asFault(err error) fault {
	if e, ok := errors.AsType[yamldoc.Error](err); ok {
		return fault{what: e.What, hint: e.Hint}
	}
	var f fault
	if !errors.As(err, &f) {
		f.what = err.Error()
	}
	return f
}

type faults []fault

func (fs faults) Error() string { return fmt.Sprint([]fault(fs)) }

// addProblems records err as problems of s, whose value is r.
func (l *loader) addProblems(s Setting, r raw, err error) {
	l.hasProblem[s.Key] = true
	var many faults
	if !errors.As(err, &many) {
		many = faults{asFault(err)}
	}
	for _, f := range many {
		from, text := r.from, r.text
		if f.entry != nil {
			from.name, text = from.name+"."+f.entry.key, f.entry.text
			from.line = f.entry.line
		}
		p := Problem{Key: s.Key, Source: from.withLine(), Value: quote(text), Message: f.what + ", want " + s.Allowed, Hint: f.hint}
		if hide := hiders[s.Key]; hide != nil {
			p.Value, p.Message = quote(hide(text)), hideQuery(p.Message) // the message can quote the path of a check
		}
		mayHavePassword := s.Key == "health_check" && strings.Contains(text, "send=")
		if s.secret || mayHavePassword {
			p.Value = "the value"
		}
		l.problems = append(l.problems, p)
	}
}

// withLine returns String with the line.
func (o origin) withLine() string {
	if o.line == 0 {
		return o.String()
	}
	return o.String() + ", line " + strconv.Itoa(o.line)
}

// quote returns a value in quotes, cut to 80 bytes.
func quote(s string) string {
	const most = 80
	if len(s) > most {
		return strconv.Quote(strings.ToValidUTF8(s[:most], "")) + "…"
	}
	return strconv.Quote(s)
}

// printable replaces characters that could confuse the terminal, such as line breaks and escape
// sequences, and cuts s to 1000 bytes.
func printable(s string) string {
	const most = 1000
	if len(s) > most {
		s = s[:most] + "…"
	}
	return strings.Map(func(r rune) rune {
		if !unicode.IsPrint(r) {
			return '?'
		}
		return r
	}, strings.ToValidUTF8(s, "?"))
}
