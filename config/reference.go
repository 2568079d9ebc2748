package config

import (
	"fmt"
	"strings"
)

// Reference returns the table of all settings in Markdown. docs/reference/settings.md has a shorter form.
func Reference() string {
	var b strings.Builder
	b.WriteString("| YAML key | variable | flag | default | meaning | on SIGHUP |\n|---|---|---|---|---|---|\n")
	for _, s := range settings {
		live := "restart"
		if s.Live {
			live = "applied"
		}
		flag := ""
		if s.Flag != "" {
			flag = "--" + s.Flag
		}
		def := s.Empty
		if s.Default != "" {
			def = codeCell(s.Default)
		}
		fmt.Fprintf(&b, "| %s | %s | %s | %s | %s | %s |\n", codeCell(s.FileKey()), codeCell(s.Env()), codeCell(flag), def, escapeCell(s.Help+" ("+s.Allowed+")"), live)
	}
	return b.String()
}

func codeCell(s string) string {
	if s == "" {
		return "–"
	}
	return "`" + escapeCell(s) + "`"
}

// escapeCell escapes what would end a cell of the table.
func escapeCell(s string) string { return strings.ReplaceAll(s, "|", `\|`) }
