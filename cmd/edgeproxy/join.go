package main

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"regexp"
	"strings"

	"al.essio.dev/pkg/shellescape"
	"github.com/edgeproxy/edgeproxy/cmd/edgeproxy/internal/setup"
	"github.com/edgeproxy/edgeproxy/config"
	"github.com/spf13/cobra"
)

func newJoin(c *cli) *cobra.Command {
	s := &setupCommand{cli: c}
	cmd := &cobra.Command{
		Use:   "join token",
		Short: "Add this machine to an existing mesh as a POP",
		Long: `Takes the token that "edgeproxy init" printed on a POP of the mesh. Asks for
city, name and public address. Checks that a POP named in the token answers by
TCP and UDP, and that the name is free. Then it writes the configuration file
and the secret files, and starts the service. A secured mesh gets a secured POP.

With --place or --region it asks no questions, which suits scripts. On a POP of
the same mesh it changes no file and succeeds.

The token contains the mesh's secret. Give @file to read the token from a file,
so that other users cannot see it in the process list.

To join by a seed address instead, use "edgeproxy serve --join HOST:PORT".`,
		Example: `  edgeproxy join EPX2-…
  edgeproxy join @token --place san-jose --name us-1 --public-addr 198.51.100.7`,
		Args: checkArgs("the token that \"edgeproxy init\" printed..."),
		RunE: func(cmd *cobra.Command, args []string) error { return withSudoHint(s.join(cmd, args)) },
	}
	s.addFlags(cmd.Flags())
	cmd.Flags().BoolVar(&s.answers.BehindNAT, "behind-nat", false, "for a machine that POPs and clients cannot reach: it connects to the other POPs itself, so that they can use its backends")
	cmd.Flag("listen").Usage += " (default 0.0.0.0:8080, or none for a secured POP)"
	cmd.Flag("secure").Usage += " (default the same as the mesh)"
	return cmd
}

func (s *setupCommand) join(cmd *cobra.Command, args []string) error {
	if isSeedAddress(args[0]) {
		return usagef("%q is an address, but this command takes the token that \"edgeproxy init\" printed\n"+
			"to join by a seed address, give the POP the mesh's cluster key, and run: edgeproxy serve --join %s", args[0], shellescape.Quote(args[0]))
	}
	text := strings.Join(args, "") // a line break in a pasted token makes two words of it
	if path, isFile := strings.CutPrefix(text, "@"); isFile {
		body, err := config.ReadFile(path)
		if err != nil {
			return err
		}
		text = string(body)
	}
	token, err := setup.ParseToken(text)
	if err != nil {
		return usageError{err}
	}
	m, err := s.configured()
	if err != nil {
		return err
	}
	if m != nil {
		return s.joinAgain(cmd.Context(), m, token)
	}
	if !cmd.Flags().Changed("secure") {
		s.answers.Secure = token.Secure
	}
	_, err = s.setUp(cmd, token)
	return err
}

// endsWithPort matches HOST:PORT and lists of them, but no token and no @file.
var endsWithPort = regexp.MustCompile(`^[\w.:,\[\]-]+:\d{1,5}$`)

// isSeedAddress reports whether an argument is an IP address or has a port, like a value of the setting join.
func isSeedAddress(arg string) bool {
	_, err := netip.ParseAddr(arg)
	return err == nil || endsWithPort.MatchString(arg)
}

// joinAgain returns an error if the configured machine belongs to another mesh than the token. It starts the
// service, because an earlier join may have failed to.
func (s *setupCommand) joinAgain(ctx context.Context, m *setup.Machine, token setup.Token) error {
	same, err := m.InMesh(token)
	if err != nil {
		return err
	}
	if !same {
		return fmt.Errorf("the file %s already configures this machine with another secret\n"+
			"if the mesh changed its secret while this machine was offline: run \"edgeproxy keys show\" on another POP, put the output into cluster.key here, and restart the systemd service\n"+
			"to move this machine to another mesh: run \"edgeproxy pop leave\", stop the systemd service, and remove the configuration file, cluster.key and the POP's data", s.file)
	}
	if err := s.reportUnchanged(m); err != nil {
		return err
	}
	if s.wantsService() && setup.CheckService(ctx) == nil {
		return setup.StartService(ctx)
	}
	return nil
}

// checkSeeds asks the POPs in turn, and returns nil when one has answered and the machine's name is free.
func (s *setupCommand) checkSeeds(ctx context.Context, m *setup.Machine, seeds []setup.Seed) error {
	var errs []error
	protocols := "TCP and UDP"
	if s.answers.BehindNAT {
		protocols = "TCP"
	}
	for _, seed := range seeds {
		if err := s.cli.print(printable(fmt.Sprintf("Asking %s by %s … ", seed, protocols))); err != nil {
			return err
		}
		err := m.CheckSeed(ctx, seed)
		if err == nil || errors.Is(err, setup.ErrNameTaken) {
			return errors.Join(err, s.cli.print("it answers.\n"))
		}
		errs = append(errs, err, s.cli.print("failed.\n"))
	}
	return errors.Join(errs...)
}
