package main

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/edgeproxy/edgeproxy/config"
	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

// commandSurface is every command by each of its names, and its flags once.
func commandSurface(t *testing.T) surface {
	s := surface{file: "commands.txt"}
	_, upgrading, _ := strings.Cut(strings.Join(readLines(t, "../../CHANGELOG.md"), "\n"), "\n## 0.9\n")
	s.has = func(line string) bool {
		return slices.Contains(s.lines, line) || strings.Contains(upgrading, oldDefault(line))
	}
	commands(func(cmd *cobra.Command) {
		cmd.InitDefaultVersionFlag()
		s.lines = append(s.lines, paths(cmd)...)
		add := func(f *pflag.Flag) { s.lines = append(s.lines, flagLines(cmd.CommandPath(), f)...) }
		cmd.LocalFlags().VisitAll(add)
		cmd.InheritedFlags().VisitAll(add)
	})
	return s
}

// oldDefault returns the variable that brings back the default in a line such as
// `edgeproxy --drain-secs default "30"`: before 1.0, a default could change if CHANGELOG.md has that.
func oldDefault(line string) string {
	words := strings.Fields(line)
	flag, value := words[max(0, len(words)-3)], words[len(words)-1]
	return "`EDGEPROXY_" + strings.ToUpper(strings.ReplaceAll(strings.TrimPrefix(flag, "--"), "-", "_")) + "=" + strings.Trim(value, `"`) + "`"
}

// paths are the words by which a command is called, aliases included.
func paths(cmd *cobra.Command) (all []string) {
	if !cmd.HasParent() {
		return []string{cmd.Name()}
	}
	for _, parent := range paths(cmd.Parent()) {
		for _, name := range append([]string{cmd.Name()}, cmd.Aliases...) {
			all = append(all, parent+" "+name)
		}
	}
	return all
}

// flagLines are a flag with its default, and its other spellings.
func flagLines(path string, f *pflag.Flag) []string {
	lines := []string{fmt.Sprintf("%s --%s default %q", path, f.Name, f.Value)}
	if f.Shorthand != "" {
		lines = append(lines, fmt.Sprintf("%s -%s is --%s", path, f.Shorthand, f.Name))
	}
	if f.NoOptDefVal != "" {
		lines = append(lines, fmt.Sprintf("%s --%s without a value is %q", path, f.Name, f.NoOptDefVal))
	}
	return lines
}

// variableSurface is every variable that sets something.
func variableSurface(*testing.T) surface {
	s := surface{file: "variables.txt"}
	for _, setting := range config.Settings() {
		if setting.Env() != "" {
			s.lines = append(s.lines, setting.Env())
		}
	}
	return s
}

// settingSurface is lines of YAML that must load: each key with its default, and
// with every value that its description names.
func settingSurface(*testing.T) surface {
	s := surface{file: "settings.txt", has: loads}
	for _, setting := range config.Settings() {
		key := setting.FileKey()
		if key == "" {
			continue
		}
		s.lines = append(s.lines, strings.TrimSpace(key+": "+setting.Default))
		for _, word := range namedValues(setting) {
			s.lines = append(s.lines, key+": "+word)
		}
	}
	slices.Sort(s.lines)
	s.lines = slices.Compact(s.lines)
	return s
}

// namedValues are the words in the description of a setting that it accepts,
// and none where it accepts any word.
func namedValues(s config.Setting) []string {
	if loads(s.Key + ": nonsense") {
		return nil
	}
	words := regexp.MustCompile(`[\w.-]+`).FindAllString(s.Allowed+" "+s.Unit, -1)
	if loads(s.Key + ": on") {
		words = append(words, "on", "true", "yes", "1", "off", "false", "no", "0")
	}
	return slices.DeleteFunc(words, func(word string) bool { return !loads(s.Key + ": " + word) })
}

// beside is what some settings need beside them.
var beside = map[string]string{
	"gossip_addr":    "insecure: true",
	"proxy_protocol": "trusted_proxies: 192.0.2.1",
	"sync_addr":      "insecure: true",
	"sync_over":      "wg: auto",
}

// loads reports whether a settings file may have this line.
func loads(line string) bool {
	key, _, _ := strings.Cut(line, ":")
	file := func(string) ([]byte, error) { return []byte(line + "\n" + beside[key]), nil }
	_, _, err := config.Load(nil, []string{"EDGEPROXY_CONFIG=x"}, file)
	return err == nil
}
