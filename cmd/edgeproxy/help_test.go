package main

import (
	"io"
	"regexp"
	"strings"
	"testing"
	"unicode/utf8"

	"github.com/edgeproxy/edgeproxy/config"
	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

// helpOf returns what --help prints for a command.
func helpOf(t *testing.T, path string) string {
	t.Helper()
	var out strings.Builder
	if code := run(append([]string{"help"}, strings.Fields(path)[1:]...), nil, &out, io.Discard, nil); code != 0 {
		t.Errorf("help of %s: exit code %d", path, code)
	}
	return out.String()
}

func TestEverySettingIsInOneGroup(t *testing.T) {
	groups, _, _ := strings.Cut(helpOf(t, "edgeproxy serve"), "Other flags:")
	for _, s := range config.Settings() {
		if n := strings.Count(groups, "\n  --"+s.Flag+" "); s.Flag != "" && n != 1 {
			t.Errorf("--%s is in %d groups; settingGroups must have it once", s.Flag, n)
		}
	}
}

// Examples may be longer, so that they can be copied. The help of completion is cobra's.
func TestHelpFitsItsWidth(t *testing.T) {
	commands(func(cmd *cobra.Command) {
		if strings.Contains(cmd.CommandPath(), "completion") {
			return
		}
		for line := range strings.SplitSeq(helpOf(t, cmd.CommandPath()), "\n") {
			if utf8.RuneCountInString(line) > helpWidth && !strings.Contains(cmd.Example, line) {
				t.Errorf("%s: wider than %d columns: %s", cmd.CommandPath(), helpWidth, line)
			}
		}
	})
}

func TestHelpTeachesNoOldNames(t *testing.T) {
	old := regexp.MustCompile(`edgeproxy\s+(members|leave|upgrade)\b`)
	commands(func(cmd *cobra.Command) {
		if name := old.FindString(cmd.Long + cmd.Example + cmd.Flags().FlagUsages()); name != "" && !cmd.Hidden {
			t.Errorf("the help of %s teaches %q", cmd.CommandPath(), name)
		}
	})
}

func TestGroupedHelpIsShortAndFullHelpHasEveryFlag(t *testing.T) {
	commands(func(cmd *cobra.Command) {
		var full strings.Builder
		code := run(append(strings.Fields(cmd.CommandPath())[1:], "--help=all"), nil, &full, io.Discard, nil)
		if code != 0 && !cmd.DisableFlagParsing {
			t.Errorf("%s --help=all: exit code %d", cmd.CommandPath(), code)
		}
		if _, ok := groupedHelps[cmd.CommandPath()]; !ok {
			return
		}
		short := helpOf(t, cmd.CommandPath())
		if strings.Count(short, "\n  --") > 12 || regexp.MustCompile(`.{81}`).MatchString(short) {
			t.Errorf("more than 12 flags or 80 columns:\n%s", short)
		}
		cmd.LocalFlags().VisitAll(func(f *pflag.Flag) {
			if n := strings.Count(full.String(), "\n  --"+f.Name+" "); (n == 1) == f.Hidden && f.Name != "force" {
				t.Errorf("%s: --%s is in %d groups", cmd.CommandPath(), f.Name, n)
			}
		})
	})
}
