package main

import (
	"context"
	"crypto/ecdh"
	"crypto/rand"
	"encoding/base64"
	"errors"
	"fmt"
	"strings"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/spf13/cobra"
)

func (t *target) wgPeer() *cobra.Command {
	cmd := makeGroup(&cobra.Command{
		Use:   "peer",
		Short: "Manage WireGuard devices that do not run edgeproxy",
		Long: `Plain WireGuard devices are backends, laptops and routers that do not run
edgeproxy. Each has an address of its own in the overlay.`,
		Example: `  edgeproxy wg peer add --name laptop --region eu > laptop.conf
  edgeproxy wg peer list
  edgeproxy wg peer remove laptop`,
	})
	cmd.AddCommand(t.wgPeerAdd(), t.wgPeerList(), t.wgPeerRemove())
	return cmd
}

func (t *target) wgPeerAdd() *cobra.Command {
	var p api.WGPeer
	cmd := &cobra.Command{
		Use:   "add",
		Short: "Add a WireGuard device and print its wg-quick file",
		Long: `Adds a device to the overlay on every POP, and prints its wg-quick(8) file.
Without --public-key, the command generates a key pair, and the private key is
only in that file. With --public-key, the file has no PrivateKey line.

The device has a tunnel to every POP, or only to the POPs in --via. The other
POPs then reach the device through the first POP in --via.`,
		Example: `  edgeproxy wg peer add --name laptop --region eu > laptop.conf
  edgeproxy wg peer add --name us-node-1 --region us --address 10.50.2.1 --endpoint 198.51.100.7:51820 --public-key xTIBA5rboUvnH4htodjb6e697QjLERt1NAB4mZqp8Dg=
  edgeproxy wg peer add --name office --region sa --via pop-sa --routes 192.168.7.0/24`,
		Args: checkArgs(),
		RunE: func(cmd *cobra.Command, _ []string) error {
			return t.callPOP(cmd, func(ctx context.Context, pop *api.Client) error { return t.addPeer(ctx, pop, p) })
		},
	}
	fs := cmd.Flags()
	fs.StringVar(&p.Name, "name", "", "`name` of the device (required)")
	fs.StringVar(&p.Region, "region", "", "region `code` of the device (default the POP's region)")
	fs.StringVar(&p.PublicKey, "public-key", "", "public `key` of the device, as \"wg pubkey\" prints it (default a new key pair)")
	fs.StringVar(&p.Address, "address", "", "IPv4 `address` in the WireGuard overlay (default a free address)")
	fs.StringVar(&p.Address6, "address6", "", "IPv6 `address` in the WireGuard overlay (default a free address)")
	fs.StringVar(&p.Endpoint, "endpoint", "", "`ip:port` at which POPs reach the device (default none: the device connects to the POPs)")
	fs.StringSliceVar(&p.Via, "via", nil, "`POPs` that have a tunnel to the device (default all)")
	fs.StringSliceVar(&p.Routes, "routes", nil, "`networks` that are routed through the device")
	return cmd
}

func (t *target) addPeer(ctx context.Context, pop *api.Client, p api.WGPeer) error {
	if p.Name == "" {
		return usagef("wg peer add needs --name; for example: edgeproxy wg peer add --name laptop")
	}
	private := ""
	if p.PublicKey == "" {
		key, err := ecdh.X25519().GenerateKey(rand.Reader)
		if err != nil {
			return err
		}
		private = base64.StdEncoding.EncodeToString(clampKey(key.Bytes()))
		p.PublicKey = base64.StdEncoding.EncodeToString(key.PublicKey().Bytes())
	}
	if p.Region == "" {
		st, err := pop.Status(ctx)
		if err != nil {
			return err
		}
		p.Region = st.Region
	}
	added, err := pop.AddWGPeer(ctx, p)
	if err != nil {
		return err
	}
	f, err := pop.ExportWG(ctx, added.Name)
	if err != nil {
		return fmt.Errorf("device %s was added, but its wg-quick file cannot be exported; remove the device and add it again: %w", printable(added.Name), err)
	}
	if private != "" {
		f.File = strings.Replace(f.File, "# PrivateKey = the one of "+p.PublicKey, "PrivateKey = "+private, 1)
	}
	return t.cli.printText(struct {
		api.WGPeer
		File string `json:"file"`
	}{added, f.File}, f.File)
}

// clampKey returns a private key as "wg genkey" prints it (RFC 7748, section 5). It is equivalent to
// key, which it changes.
func clampKey(key []byte) []byte {
	key[0] &= 248
	key[31] = key[31]&127 | 64
	return key
}

func (t *target) wgPeerList() *cobra.Command {
	return &cobra.Command{
		Use:     "list",
		Short:   "List the WireGuard devices that do not run edgeproxy",
		Long:    `Lists the plain WireGuard devices in the overlay.`,
		Example: `  edgeproxy wg peer list --json`,
		Args:    checkArgs(),
		RunE: func(cmd *cobra.Command, _ []string) error {
			return t.callPOP(cmd, func(ctx context.Context, pop *api.Client) error {
				all, err := pop.WGPeers(ctx)
				if err != nil {
					return err
				}
				columns := []column{{name: "name"}, {name: "region"}, {name: "address"}, {name: "address6"}, {name: "endpoint"}, {name: "via"}, {name: "routes"}, {name: "public key"}}
				rows := make([][]cell, len(all))
				for i, p := range all {
					rows[i] = []cell{{text: p.Name}, {text: p.Region}, {text: p.Address}, {text: p.Address6}, {text: p.Endpoint}, {text: strings.Join(p.Via, ",")}, {text: strings.Join(p.Routes, ",")}, {text: p.PublicKey}}
				}
				return t.cli.printRows(all, columns, rows)
			})
		},
	}
}

func (t *target) wgPeerRemove() *cobra.Command {
	return &cobra.Command{
		Use:   "remove NAME",
		Short: "Remove a device from the WireGuard overlay",
		Long: `Removes a device from the overlay. Each POP deletes the device's key when it
receives the change, and then ignores the device's packets.`,
		Example: `  edgeproxy wg peer remove laptop`,
		Args:    checkArgs("a NAME"),
		RunE: func(cmd *cobra.Command, args []string) error {
			return t.callPOP(cmd, func(ctx context.Context, pop *api.Client) error {
				err := pop.RemoveWGPeer(ctx, args[0])
				if errors.Is(err, api.ErrNotFound) {
					return fmt.Errorf("%w; \"edgeproxy wg peer list\" lists the devices", err)
				}
				if err != nil {
					return err
				}
				return t.printDone(args[0], "revoked")
			})
		},
	}
}
