package main

import (
	"cmp"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"al.essio.dev/pkg/shellescape"
	"github.com/spf13/cobra"
)

// typedCommand is a command as it was typed. Parsed flags cannot give that back: they convert and join their values.
type typedCommand struct {
	name  string // such as "backend add"
	words []typedWord
}

// typedWord is an argument, or a flag with its value.
type typedWord struct {
	flag      string // with its dashes; "" for an argument
	separator string // between the flag and its value: "=", " ", or "" if it has no value
	value     string
}

// splitCommandLine returns the words of args, which cmd has parsed without an error.
func splitCommandLine(cmd *cobra.Command, args []string) (line typedCommand) {
	_, line.name, _ = strings.Cut(cmd.CommandPath(), " ")
	namesLeft, flagsEnded := len(strings.Fields(line.name)), false
	for i := 0; i < len(args); i++ {
		flag, value, hasValue := strings.Cut(args[i], "=")
		known := cmd.Flags().Lookup(strings.TrimPrefix(flag, "--"))
		switch isArgument := flagsEnded || !strings.HasPrefix(flag, "-") || flag == "-"; {
		case isArgument && namesLeft > 0:
			namesLeft--
		case isArgument:
			line.words = append(line.words, typedWord{value: args[i]})
		case hasValue:
			line.words = append(line.words, typedWord{flag, "=", value})
		case known != nil && known.NoOptDefVal == "" && i+1 < len(args):
			i++
			line.words = append(line.words, typedWord{flag, " ", args[i]})
		default:
			line.words, flagsEnded = append(line.words, typedWord{flag: flag}), flag == "--"
		}
	}
	return line
}

// firstArgument returns the index of the first word that is no flag, or -1.
func (l typedCommand) firstArgument() int {
	return slices.IndexFunc(l.words, func(w typedWord) bool { return w.flag == "" })
}

// sibling returns another command for the same POP and the same first argument.
func (l typedCommand) sibling(name string) typedCommand {
	other, kept := typedCommand{name: name}, []string{"--api", "--db", "--config", "--token", "--"}
	for i, w := range l.words {
		if i == l.firstArgument() || slices.Contains(kept, w.flag) {
			other.words = append(other.words, w)
		}
	}
	return other
}

// secretInURL matches a URL with a user, and a URL or path with a query.
var secretInURL = regexp.MustCompile(`://[^/]*@|/.*\?.`)

// mayBeSecret reports whether the value of word i may have a token, a password or its hash.
func (l typedCommand) mayBeSecret(i int) bool {
	w := l.words[i]
	isAlertURL := l.name == "alert add" && w.flag == "" && i != l.firstArgument()
	isCheck := w.flag == "--health-check" || w.flag == "--check"
	switch {
	case w.flag == "--token", isAlertURL:
		return w.value != "" && !strings.HasPrefix(w.value, "@")
	case w.flag == "--user", w.flag == "--request-header":
		_, afterName, _ := strings.Cut(w.value, ":")
		return afterName != ""
	case isCheck && strings.Contains(strings.ToLower(w.value), "send"):
		return true
	}
	return secretInURL.MatchString(w.value)
}

// shellWriter formats commands for a POSIX shell. A value that it must not or cannot print becomes a variable, without
// which the shell refuses the command. A placeholder such as *** would be stored as the password.
type shellWriter struct {
	hidden []typedWord // the values of HIDDEN_1, HIDDEN_2 …
}

func (s *shellWriter) format(l typedCommand) string {
	text := "edgeproxy " + l.name
	for i, w := range l.words {
		text += " " + w.flag + w.separator
		switch isSwitch := w.flag != "" && w.separator == ""; {
		case isSwitch:
		case l.mayBeSecret(i) || printable(w.value) != w.value:
			text += s.hide(w)
		default:
			text += shellescape.Quote(w.value)
		}
	}
	return text
}

func (s *shellWriter) hide(w typedWord) string {
	if !slices.Contains(s.hidden, w) {
		s.hidden = append(s.hidden, w)
	}
	return fmt.Sprintf(`"${HIDDEN_%d:?}"`, slices.Index(s.hidden, w)+1)
}

// legend returns a line for each variable in the commands so far.
func (s *shellWriter) legend() (lines []string) {
	for i, w := range s.hidden {
		lines = append(lines, fmt.Sprintf("first set the shell variable HIDDEN_%d to your %s", i+1, cmp.Or(w.flag, "argument")))
	}
	return lines
}
