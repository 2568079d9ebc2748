package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/dustin/go-humanize"
	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/node"
	"github.com/spf13/cobra"
	"golang.org/x/term"
)

func newWG(c *cli) *cobra.Command {
	t := &target{cli: c}
	cmd := makeGroup(&cobra.Command{
		Use:        "wg",
		GroupID:    groupMesh,
		SuggestFor: []string{"wireguard", "overlay"},
		Short:      "Manage the WireGuard overlay",
		Long: `The overlay connects POPs and backends through WireGuard. Each POP that runs
with --wg generates its own key and sends the public key to the other POPs. It
has a tunnel to each of them (or to the hubs, see --wg-topology), and to every
plain WireGuard device that was added with "edgeproxy wg peer add".` + runningHelp,
		Example: `  edgeproxy wg status
  edgeproxy wg peer add --name laptop --region eu > laptop.conf`,
	})
	t.addRunningFlags(cmd.PersistentFlags())
	cmd.AddCommand(t.wgStatus(), t.wgExport(), t.wgRotate(), t.wgPeer())
	return cmd
}

func (t *target) wgStatus() *cobra.Command {
	return &cobra.Command{
		Use:   "status",
		Short: "Show a POP's tunnels",
		Long: `Shows the tunnels of one POP as "wg show" does, with names.

  handshake  age of the last handshake; up to 3 minutes on an active tunnel
  loss, rtt  packet loss and round-trip time of the last 32 pings in the tunnel`,
		Example: `  edgeproxy wg status --json`,
		Args:    checkArgs(),
		RunE: func(cmd *cobra.Command, _ []string) error {
			return t.callPOP(cmd, func(ctx context.Context, pop *api.Client) error {
				v, err := pop.WG(ctx)
				if err != nil {
					return err
				}
				return t.cli.printResult(v, func() error { return t.cli.printWGStatus(v, time.Now()) })
			})
		},
	}
}

// printWGStatus prints the overlay for people.
func (c *cli) printWGStatus(v api.WG, now time.Time) error {
	if v.Mode == "off" {
		return c.print("the overlay is off on this POP: start it with --wg\n")
	}
	role := "spoke"
	if v.Hub {
		role = "hub"
	}
	err := c.printPairs([][2]string{
		{"mode", v.Mode}, {"interface", v.Interface}, {"port", strconv.Itoa(int(v.Port))}, {"public key", v.PublicKey},
		{"addresses", strings.Join(v.Addresses, " ")}, {"topology", v.Topology + ", " + role},
	})
	if v.Error != "" {
		err = errors.Join(err, c.print(colourText("the overlay does not work: "+printable(v.Error), red, c.hasColours(c.stdout))+"\n"))
	}
	for _, p := range v.Problems {
		err = errors.Join(err, c.print(colourText("problem: "+printable(p), yellow, c.hasColours(c.stdout))+"\n"))
	}
	if err != nil || len(v.Peers) == 0 {
		return err
	}
	columns := []column{{name: "name"}, {name: "kind"}, {name: "region"}, {name: "endpoint"}, {"handshake", true}, {"received", true}, {"sent", true}, {"loss", true}, {"rtt", true}, {name: "public key"}, {name: "allowed ips"}}
	rows := make([][]cell, len(v.Peers))
	for i, p := range v.Peers {
		handshake, loss := cell{text: "never", paint: red}, cell{}
		if !p.Handshake.IsZero() {
			age := max(0, now.Sub(p.Handshake))
			handshake = cell{text: age.Round(time.Second).String(), paint: green}
			if age > 3*time.Minute { // WireGuard's own limit for a session, REJECT_AFTER_TIME
				handshake.paint = yellow
			}
		}
		if p.Loss != nil {
			loss.text = fmt.Sprintf("%.0f%%", 100**p.Loss)
			if *p.Loss > 0 {
				loss.paint = yellow
			}
		}
		rows[i] = []cell{{text: p.Name}, {text: p.Kind}, {text: p.Region}, {text: p.Endpoint}, handshake, {text: humanize.IBytes(uint64(p.Received))}, {text: humanize.IBytes(uint64(p.Sent))},
			loss, {text: formatMilliseconds(p.RTT)}, {text: p.PublicKey}, {text: strings.Join(p.AllowedIPs, ",")}}
	}
	return errors.Join(c.print("\n"), c.printTable(columns, rows))
}

func (t *target) wgExport() *cobra.Command {
	running := ""
	cmd := &cobra.Command{
		Use:   "export NODE",
		Short: "Print the wg-quick file of a device or POP",
		Long: `Prints the wg-quick(8) file of a plain WireGuard device or of a POP. The file
lacks the private key, because only its owner has that key. The file lists the
current POPs. If a POP is added or changes its key, each plain device needs a
new file. Run this on the device, as root:

  edgeproxy wg export laptop --api pop:8180 --running wg0 |
    wg syncconf wg0 /dev/stdin

With --running, the file also has the private key, the port and the other peers
of that interface. So the interface keeps them, and traffic is not interrupted.`,
		Example: `  edgeproxy wg export laptop
  edgeproxy wg export laptop --running wg0`,
		Args: checkArgs("a NODE"),
		RunE: func(cmd *cobra.Command, args []string) error {
			return t.callPOP(cmd, func(ctx context.Context, pop *api.Client) error {
				f, err := pop.ExportWG(ctx, args[0])
				if err != nil {
					return err
				}
				if running != "" {
					if f.File, err = node.WGFileForRunning(f.File, running); err != nil {
						return err
					}
				}
				return t.cli.printText(f, f.File)
			})
		},
	}
	cmd.Flags().StringVar(&running, "running", "", "name of a running WireGuard `interface` on this machine; the output is then in the format for \"wg syncconf\"")
	return cmd
}

func (t *target) wgRotate() *cobra.Command {
	return &cobra.Command{
		Use:   "rotate",
		Short: "Replace the WireGuard key of a POP",
		Long: `Generates a new WireGuard key on the POP and announces it to the other POPs.
They accept both keys, and the POP then switches to the new key. Open
connections continue.

Plain WireGuard devices are cut off until they get a new file from
"edgeproxy wg export". The command lists them before it changes the key. In a
terminal it then asks for confirmation.`,
		Example: `  edgeproxy wg rotate`,
		Args:    checkArgs(),
		RunE: func(cmd *cobra.Command, _ []string) error {
			if err := t.warnOfRotation(cmd); err != nil {
				return err
			}
			return t.callPOP(cmd, func(ctx context.Context, pop *api.Client) error {
				r, err := pop.RotateWG(ctx)
				if err != nil {
					return err
				}
				text := "old  " + r.Old + "\nnew  " + r.New + "\n"
				if len(r.Peers) > 0 {
					text += "these WireGuard devices need a new configuration file (\"edgeproxy wg export\"): " + printable(strings.Join(r.Peers, ", ")) + "\n"
				}
				return t.cli.printText(r, text)
			})
		},
	}
}

// warnOfRotation names the plain devices that a new key cuts off. In a terminal it returns an
// error unless the answer is yes.
func (t *target) warnOfRotation(cmd *cobra.Command) error {
	var names []string
	err := t.callPOP(cmd, func(ctx context.Context, pop *api.Client) error {
		status, err := pop.Status(ctx)
		if err != nil {
			return err
		}
		peers, err := pop.WGPeers(ctx)
		for _, p := range peers {
			if len(p.Via) == 0 || slices.Contains(p.Via, status.Node) {
				names = append(names, p.Name)
			}
		}
		return err
	})
	if err != nil || len(names) == 0 {
		return err
	}
	fmt.Fprintf(t.cli.stderr, "these devices will be cut off until they have a new configuration file (\"edgeproxy wg export\"): %s\n", printable(strings.Join(names, ", ")))
	in, ok := cmd.InOrStdin().(*os.File)
	if !ok || !term.IsTerminal(int(in.Fd())) {
		return nil
	}
	fmt.Fprint(t.cli.stderr, "continue? [y/N] ")
	answer, _ := bufio.NewReader(in).ReadString('\n')
	if answer = strings.ToLower(strings.TrimSpace(answer)); answer != "y" && answer != "yes" {
		return errors.New("cancelled: the WireGuard key is not changed")
	}
	return nil
}
