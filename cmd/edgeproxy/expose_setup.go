package main

import (
	"bufio"
	"strings"

	"github.com/edgeproxy/edgeproxy/cmd/edgeproxy/internal/setup"
	"github.com/spf13/cobra"
)

// offerMesh makes this machine the first POP of a secured mesh if the user agrees. It prints to stderr, because stdout
// is for the result.
func (e *exposeCommand) offerMesh(cmd *cobra.Command) error {
	if !isTerminal(cmd.InOrStdin()) {
		return notSetUpError(cmd)
	}
	s := &setupCommand{
		cli:     &cli{stdout: e.cli.stderr, stderr: e.cli.stderr, environ: e.cli.environ},
		file:    setup.DefaultFile,
		answers: setup.Answers{Secure: true},
		forSite: true,
	}
	const question = "This machine is not set up. Answer yes if it is your first one with edgeproxy.\nBegin a new secured mesh? yes or no"
	answer := ""
	err := s.askOne(bufio.NewReader(cmd.InOrStdin()), question, "no", &answer)
	if isYes := answer != "" && strings.HasPrefix("yes", strings.ToLower(answer)); err != nil || !isYes {
		return notSetUpError(cmd)
	}
	if _, err := s.setUp(cmd, setup.Token{Key: newSecret()}); err != nil {
		return withSudoHint(err)
	}
	if len(e.request.Listen) == 0 {
		e.say("visitors need the ports 80/tcp and 443/tcp: open them in your firewall")
	}
	return nil
}
