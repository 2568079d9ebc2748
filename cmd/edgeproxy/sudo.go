package main

import (
	"regexp"
	"slices"
)

// suggestedCommand matches the start of a command in a message, and captures the text before it and its name.
// A command begins a line, or follows punctuation or a word such as "run".
var suggestedCommand = regexp.MustCompile(`(?m)(^ *|[:;,&] |["(]|\b(?:run|use|with|by|or) )edgeproxy ([a-z]+)`)

// quotedText matches a value that is quoted for a shell, or by %q. An apostrophe within a word begins none.
var quotedText = regexp.MustCompile(`(?m)(?:^|[ =])(?:'[^'\n]*'|"'")+|"(?:[^"\\\n]|\\.)*"`)

// withSudo puts sudo before each command that a message suggests, if sudo has made the caller root. Messages and the POP's
// responses do not know the caller, so they suggest commands without it. JSON and printData do not use it.
func (c *cli) withSudo(message string) string {
	if !c.isRoot || c.env("SUDO_USER") == "" {
		return message
	}
	quoted := quotedText.FindAllStringIndex(message, -1)
	for _, match := range slices.Backward(suggestedCommand.FindAllStringSubmatchIndex(message, -1)) {
		start, name := match[3], message[match[4]:match[5]]
		// Quotes that begin with the command are part of the message. Others hold a user's value.
		isInValue := slices.ContainsFunc(quoted, func(q []int) bool { return q[0]+1 < start && start < q[1] })
		if !isInValue && slices.Contains(c.commands, name) {
			message = message[:start] + "sudo " + message[start:]
		}
	}
	return message
}
