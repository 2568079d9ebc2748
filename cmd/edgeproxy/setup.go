package main

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"
	"strings"
	"time"

	"al.essio.dev/pkg/shellescape"
	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/cmd/edgeproxy/internal/setup"
	"github.com/edgeproxy/edgeproxy/config"
	"github.com/edgeproxy/edgeproxy/internal/loops"
	"github.com/edgeproxy/edgeproxy/internal/netx"
	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

// setupCommand has what init, join and the first expose share.
type setupCommand struct {
	cli     *cli
	file    string
	answers setup.Answers
	noStart bool
	forSite bool // for expose: ask and print nothing about other POPs
}

func (s *setupCommand) addFlags(fs *pflag.FlagSet) {
	fs.StringVar(&s.answers.Place, "place", "", "nearest `city`, such as frankfurt or sjc; sets region and position; ? lists all cities")
	fs.StringVar(&s.answers.Region, "region", "", "`region` of this machine: us, eu, ap, sa, or a code of your own")
	fs.StringVar(&s.answers.Name, "name", "", "`name` of this POP, unique in the mesh (default the host name)")
	fs.StringVar(&s.answers.PublicAddr, "public-addr", "", "IP `address` at which clients and the other POPs reach this machine; sets advertise_addr, and public_addr unless the machine is behind NAT (default guessed)")
	fs.StringVar(&s.answers.Listen, "listen", "", "`host:port` of the default listener")
	fs.StringVar(&s.answers.PublicZone, "public-zone", "", "`domain` that you delegate to the POPs, so that clients find the nearest one; the same on every machine")
	fs.BoolVar(&s.answers.Secure, "secure", false, "secure the POP: no default listener, and the API needs a token, so commands need sudo")
	fs.StringVar(&s.file, "config", setup.DefaultFile, "configuration `file`")
	fs.BoolVar(&s.noStart, "no-start", false, "do not start the systemd service")
}

// withSudoHint adds the remedy to an error about permissions.
func withSudoHint(err error) error {
	if errors.Is(err, fs.ErrPermission) && os.Geteuid() != 0 {
		return fmt.Errorf("%w: run this command with sudo", err)
	}
	return err
}

// wantsService reports whether the command is to start the packages' service.
func (s *setupCommand) wantsService() bool { return !s.noStart && s.file == setup.DefaultFile }

// configured returns the machine if it has the secret of a mesh already, else nil.
func (s *setupCommand) configured() (*setup.Machine, error) {
	m, err := setup.Open(s.file)
	if errors.Is(err, fs.ErrNotExist) || err == nil && m.Config.ClusterKey == "" {
		return nil, nil
	}
	return m, err
}

// reportUnchanged says that a configured machine stays as it is, and warns of a name, region or address that it does not
// get. It returns an error if --secure is given and the POP is not secured.
func (s *setupCommand) reportUnchanged(m *setup.Machine) error {
	a, c := s.answers, m.Config
	if a.Secure && !m.Secure() {
		return fmt.Errorf("--secure works only for a new POP; this machine is configured already, and its POP is not secured: set \"listen_addr: off\" and api_token in %s, and restart the systemd service", s.file)
	}
	if a.Name != "" && a.Name != c.NodeID || a.RegionCode() != "" && !strings.EqualFold(a.RegionCode(), c.Region) {
		s.cli.printStderr(fmt.Sprintf("warning: the name or region that you gave is ignored: this POP keeps the name %q and the region %s; edit %s to change them", c.NodeID, c.Region, s.file))
	}
	if a.PublicAddr != "" && a.PublicAddr != c.AdvertiseAddr.String() {
		s.cli.printStderr(fmt.Sprintf("warning: the address that you gave is ignored: set advertise_addr and public_addr in %s, and restart the POP", s.file))
	}
	return s.cli.print(fmt.Sprintf("this machine is configured already, by %s; nothing is changed.\n", s.file))
}

// setUp makes this machine a POP. The token of the first machine has only a key.
func (s *setupCommand) setUp(cmd *cobra.Command, token setup.Token) (*setup.Machine, error) {
	ctx, service := cmd.Context(), s.wantsService()
	if service {
		if err := setup.CheckService(ctx); errors.Is(err, setup.ErrNoService) {
			service = false
		} else if err != nil {
			return nil, err
		}
	}
	if err := setup.CheckWritable(s.file); err != nil {
		return nil, err
	}
	if err := setup.CheckEarlier(s.file, token.Key); err != nil {
		return nil, err
	}
	if err := s.ask(cmd, token); err != nil {
		return nil, err
	}
	m, err := setup.New(s.file, s.answers, token)
	if err != nil {
		return nil, err
	}
	if c := m.Config; len(c.PublicZones) > 0 && slices.ContainsFunc(c.PublicAddrs, netx.IsPrivate) {
		s.cli.printStderr(fmt.Sprintf("warning: public DNS will give out the private address %s; set public_addr in %s to the address that clients reach", s.answers.PublicAddr, s.file))
	}
	if err := setup.CheckFree(m.Ports()); err != nil {
		return nil, err
	}
	if err := s.checkSeeds(ctx, m, token.Seeds); err != nil {
		return nil, err
	}
	if err := m.Write(); err != nil {
		return nil, err
	}
	return m, s.start(ctx, m, service)
}

// ask asks for the answers that no flag gave, unless --place or --region is given. It returns an error if it
// would have to ask and input is no terminal. Other answers that are missing get the suggested values.
func (s *setupCommand) ask(cmd *cobra.Command, token setup.Token) error {
	suggested, in := setup.Suggest(token.Seeds), cmd.InOrStdin()
	a := &s.answers
	if err := setup.CheckAnswers(*a); err != nil { // those of the flags, which no question can correct
		return err
	}
	if a.Secure && a.Listen != "" && a.Listen != config.Off {
		return usagef("a secured POP has no default listener: leave out --listen and publish apps with \"edgeproxy service add\", or give --secure=false")
	}
	if a.RegionCode() == "" {
		if !isTerminal(in) {
			return usagef("cannot ask for the location, because stdin is not a terminal: give --region, or the nearest city with --place")
		}
		a.Interactive = true
		lines := bufio.NewReader(in)
		for _, q := range s.questions(suggested) {
			if err := s.askOne(lines, q.text, q.suggested, q.answer); err != nil {
				return err
			}
		}
	}
	*a = a.Or(suggested)
	return nil
}

type setupQuestion struct {
	text, suggested string
	answer          *string
}

// questions returns what to ask. Each backend of the machine keeps the region and the name, so even a first site needs
// them. The address is only a setting, which can change when a second machine comes.
func (s *setupCommand) questions(suggested setup.Answers) []setupQuestion {
	city := setupQuestion{"Nearest city, such as frankfurt or san-jose (? lists all)", "", &s.answers.Place}
	if s.forSite {
		return []setupQuestion{city, {"Name of this machine", suggested.Name, &s.answers.Name}}
	}
	return []setupQuestion{
		city,
		{"Name of this POP, unique in the mesh", suggested.Name, &s.answers.Name},
		{"IP address at which the other POPs reach this machine", suggested.PublicAddr, &s.answers.PublicAddr},
	}
}

// askOne asks until the answer is valid. The answer stays empty if the operator accepts the suggestion.
func (s *setupCommand) askOne(in *bufio.Reader, question, suggested string, answer *string) error {
	for *answer == "" {
		if suggested != "" {
			question = fmt.Sprintf("%s [%s]", strings.TrimSuffix(question, " ["+suggested+"]"), suggested)
		}
		if err := s.cli.print(question + ": "); err != nil {
			return err
		}
		line, err := in.ReadString('\n')
		if err != nil {
			return fmt.Errorf("cannot read your answer to the question %q: %w", question, err)
		}
		typed := strings.TrimSpace(line)
		*answer = cmp.Or(typed, suggested)
		if err := setup.CheckAnswers(s.answers); err != nil {
			*answer = ""
			s.cli.printStderr(err.Error())
		} else if *answer != "" {
			*answer = typed
			break
		}
	}
	return nil
}

// start starts the service, and prints what else is to do.
func (s *setupCommand) start(ctx context.Context, m *setup.Machine, service bool) error {
	text := fmt.Sprintf("%s is written, and the mesh's secret is in the same directory.\n", s.file)
	if service {
		if err := s.cli.print(text); err != nil {
			return err
		}
		if err := setup.StartService(ctx); err != nil {
			return err
		}
		if err := waitUntilReady(ctx, m.Config.APIAddr); err != nil {
			return err
		}
		text = fmt.Sprintf("%s serves clients, now and after each boot.\n", m.Config.NodeID)
		if s.answers.BehindNAT {
			text = fmt.Sprintf("%s runs, now and after each boot.\n", m.Config.NodeID)
		}
	} else if s.file == setup.DefaultFile && setup.CheckService(ctx) == nil {
		text += "Start the POP: sudo systemctl enable --now edgeproxy\n"
	} else {
		text += fmt.Sprintf("Start the POP: edgeproxy serve --config %s\n", shellescape.Quote(s.file))
	}
	if s.answers.BehindNAT {
		text += "\nClients reach this machine's backends only through other POPs. Like each POP,\n" +
			"it gets every key of the mesh, also those of the certificates, so protect it.\n"
	}
	if s.forSite {
		return s.cli.print(text)
	}
	text += "\n" + describeAccess(m.Config)
	if ports := m.Firewall(); len(ports) > 0 && !s.answers.BehindNAT {
		text += "\nOpen in this machine's firewall:\n  " + strings.Join(ports, "\n  ") + "\n"
	}
	return s.cli.print(text)
}

// describeAccess returns lines that say who can reach the apps and the API of a POP.
func describeAccess(c *config.Config) string {
	text := fmt.Sprintf("Every client that reaches %s can connect to the mesh's first app,\neven on 127.0.0.1, and to apps that you add by SQL or with --default.\n", c.Listen)
	if c.Listen == config.Off {
		text = "An app is reachable only through a service:\n  edgeproxy service add APP --listen :PORT\n"
	}
	text += "To serve a web site by HTTPS:\n  edgeproxy expose :PORT --host NAME\n"
	if c.APIToken == "" {
		return text + fmt.Sprintf("Every user of this machine can read the state of the mesh at %s.\n"+
			"A change needs a token, which \"sudo edgeproxy …\" finds.\n", c.APIAddr)
	}
	return text + fmt.Sprintf("The API needs a token, which \"sudo edgeproxy …\" finds. To open the web page:\n"+
		"  sudo edgeproxy token add NAME    # here: prints a token that can only read\n"+
		"  ssh -L 8180:%s HOST  # on your computer\n"+
		"  http://localhost:8180            # asks for that token\n", c.APIAddr)
}

// readyTimeout is longer than a POP without rows waits for the mesh.
const readyTimeout = 45 * time.Second

// waitUntilReady returns when the POP takes clients. After readyTimeout it returns an error that
// says why it does not.
func waitUntilReady(ctx context.Context, addr string) error {
	ctx, cancel := context.WithTimeout(ctx, readyTimeout)
	defer cancel()
	pop, err := api.Dial(addr, "")
	if err != nil {
		return err
	}
	defer pop.Close()
	for {
		ready, reasons, err := pop.Ready(ctx)
		if err == nil && ready {
			return nil
		}
		if !loops.Sleep(ctx, 200*time.Millisecond) {
			if err != nil {
				return fmt.Errorf("the POP was started, but does not answer at %s: %w: see journalctl -u edgeproxy", addr, err)
			}
			return fmt.Errorf("the POP was started, but does not accept clients: %w", notReady(reasons))
		}
	}
}
