package main

import (
	"regexp"
	"slices"
)

// suggestedCommand matches the start of a command in a message, and captures the text before it and its name.
// A command begins a line, or follows punctuation or a word such as "run".
var suggestedCommand = regexp.MustCompile(`(?m)(^ *|[:;,&] |["(]|\b(?:run|use|with|by|or) )edgeproxy ([a-z]+)`)

// withSudo puts sudo before each command that a message suggests, if this command runs under sudo. Messages and the POP's
// responses do not know the caller, so they suggest commands without it. JSON and data are printed as they are.
func (c *cli) withSudo(message string) string {
	if c.env("SUDO_USER") == "" {
		return message
	}
	return suggestedCommand.ReplaceAllStringFunc(message, func(found string) string {
		parts := suggestedCommand.FindStringSubmatch(found)
		if !slices.Contains(c.commands, parts[2]) {
			return found
		}
		return parts[1] + "sudo edgeproxy " + parts[2]
	})
}
