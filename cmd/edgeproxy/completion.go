package main

import (
	"fmt"

	"github.com/spf13/cobra"
)

// addCompletion adds cobra's completion command, with examples, which cobra's lacks.
func addCompletion(root *cobra.Command) {
	root.InitDefaultCompletionCmd()
	load := map[string]string{
		"bash":       "source <(edgeproxy completion bash)",
		"zsh":        "source <(edgeproxy completion zsh)",
		"fish":       "edgeproxy completion fish | source",
		"powershell": "edgeproxy completion powershell | Out-String | Invoke-Expression",
	}
	for _, cmd := range root.Commands() {
		if cmd.Name() != "completion" {
			continue
		}
		makeGroup(cmd)
		cmd.Short = "Print a completion script for a shell"
		cmd.Long = "Prints a script that makes the shell complete commands and flags of edgeproxy.\nThe help of each shell's command says how to install the script."
		cmd.Example = "  " + load["bash"]
		for _, shell := range cmd.Commands() {
			shell.Short = fmt.Sprintf("Print the completion script for %s", shell.Name())
			shell.Example = "  " + load[shell.Name()]
			shell.Args = checkArgs()
		}
	}
}

// completeFiles is the ValidArgsFunction of a command whose arguments are files.
var completeFiles = cobra.FixedCompletions(nil, cobra.ShellCompDirectiveDefault)

// completeNoFiles keeps shells from offering files as arguments of the commands below parent, unless a command
// asks for them. Cobra's own default would also apply to the values of flags, such as --db.
func completeNoFiles(parent *cobra.Command) {
	for _, cmd := range parent.Commands() {
		if cmd.ValidArgsFunction == nil {
			cmd.ValidArgsFunction = cobra.NoFileCompletions
		}
		completeNoFiles(cmd)
	}
}
