package main

import (
	"context"
	"encoding/base64"
	"fmt"
	"strings"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/config"
	"github.com/edgeproxy/edgeproxy/gossip/identity"
	"github.com/edgeproxy/edgeproxy/internal/human"
	"github.com/spf13/cobra"
)

func newKeys(c *cli) *cobra.Command {
	t := &target{cli: c}
	cmd := makeGroup(&cobra.Command{
		Use:     "keys",
		GroupID: groupMesh,
		Short:   "Change the secret of a mesh while it runs",
		Long: `A mesh may accept several cluster keys, and sends with one of them. To change
the secret of a running mesh, on any one POP:

  edgeproxy keygen > new.key
  edgeproxy keys add @new.key       every POP accepts the new key
  edgeproxy keys list               repeat until the new key lists all POPs
  edgeproxy keys use ID             every POP sends with the new key
  edgeproxy keys remove OLD-ID      no POP accepts the old key any more

Afterwards, put the new key into the settings of every POP. A POP that was down
rejoins by itself until the old key is removed. After that it needs the new key.

Every running POP gets the new key. To exclude a POP, use "edgeproxy pop expel".` + runningHelp,
		Example: `  edgeproxy keys add @new.key
  edgeproxy keys list`,
	})
	t.addRunningFlags(cmd.PersistentFlags())
	force := false
	use := t.keyCommand("use ID", "Make all POPs use this cluster key (the mesh's secret)", "used", &force,
		`Makes every POP send with this key. The command is rejected while a live POP
does not accept the key yet. --force overrides this, and cuts that POP off.`,
		(*api.Client).UseKey)
	remove := t.keyCommand("remove ID", "Stop accepting a cluster key (a secret of the mesh)", "removed", &force,
		`Stops accepting a key, on every POP. The key in use cannot be removed. The
command is rejected while an absent POP is expected back, because that POP may
have no other key. --force cuts that POP off until it starts with the new key.`,
		(*api.Client).RemoveKey)
	cmd.AddCommand(t.listKeys(), t.showKey(), t.addKey(), use, remove)
	return cmd
}

func (t *target) listKeys() *cobra.Command {
	return &cobra.Command{
		Use:   "list",
		Short: "List the cluster keys (the mesh's secrets) that POPs accept",
		Long: `Lists the keys by their IDs. The secrets are not shown. ADDED is - for a key
that came from the settings. MEMBERS are the live POPs that accept the key.`,
		Example: `  edgeproxy keys list --json`,
		Args:    checkArgs(),
		RunE: func(cmd *cobra.Command, _ []string) error {
			return t.callPOP(cmd, func(ctx context.Context, pop *api.Client) error {
				keys, err := pop.Keys(ctx)
				if err != nil {
					return err
				}
				var rows [][]cell
				for _, k := range keys {
					state := cell{text: "accepted"}
					if k.Primary {
						state = cell{text: "in use", paint: green}
					}
					var added cell
					if !k.Added.IsZero() {
						added.text = human.Time(k.Added)
					}
					rows = append(rows, []cell{{text: k.ID}, state, added, {text: strings.Join(k.Members, ",")}})
				}
				return t.cli.printRows(keys, []column{{name: "id"}, {name: "state"}, {name: "added"}, {name: "members"}}, rows)
			})
		},
	}
}

func (t *target) showKey() *cobra.Command {
	return &cobra.Command{
		Use:   "show",
		Short: "Print the cluster key in use (the mesh's secret)",
		Long: `Prints the cluster key that the POP of this machine uses, so that you can put it
into the settings of other POPs. It reads the file routing.db.keys, so run it as
root or as the user of the service. The API never returns a key.`,
		Example: `  (umask 077; sudo edgeproxy keys show > new.key)`,
		Args:    checkArgs(),
		RunE: func(cmd *cobra.Command, _ []string) error {
			return t.callPOP(cmd, func(ctx context.Context, pop *api.Client) error {
				key, err := keyInUse(ctx, pop)
				if err != nil {
					return err
				}
				text := base64.StdEncoding.EncodeToString(key.Gossip())
				return t.cli.printText(text, text+"\n")
			})
		},
	}
}

// keyInUse reads the primary cluster key of a POP on this machine from its file.
func keyInUse(ctx context.Context, pop *api.Client) (identity.Key, error) {
	st, err := pop.Status(ctx)
	if err != nil {
		return identity.Key{}, err
	}
	listed, err := pop.Keys(ctx)
	if err != nil {
		return identity.Key{}, err
	}
	ring, err := identity.LoadKeyring(st.DB + ".keys")
	if err == nil && (len(listed) == 0 || listed[0].ID != ring.Primary().ID()) {
		err = fmt.Errorf("the file %s.keys does not have the cluster key that POP %s uses", st.DB, st.Node)
	}
	if err != nil {
		return identity.Key{}, fmt.Errorf("%w: run this command with sudo on the machine of a POP that has a cluster key; if db_path is a relative path, run it in the POP's working directory", err)
	}
	return ring.Primary(), nil
}

func (t *target) addKey() *cobra.Command {
	return &cobra.Command{
		Use:   "add KEY|@FILE",
		Short: "Add a cluster key (a secret of the mesh) to every POP",
		Long: `Makes every POP accept one more key, as printed by "edgeproxy keygen". Prefer
@FILE, because other users of this machine can see command arguments.`,
		Example: `  edgeproxy keys add @new.key`,
		Args:    checkArgs("a KEY or @FILE"),
		RunE: func(cmd *cobra.Command, args []string) error {
			key := strings.TrimSpace(args[0])
			if path, isFile := strings.CutPrefix(key, "@"); isFile {
				text, err := config.ReadFile(path)
				if err != nil {
					return fmt.Errorf("cannot read the cluster key: %w", err)
				}
				key = string(text)
			}
			key, err := human.ReadSecret(key)
			if err != nil {
				return usagef("the cluster key %v", err)
			}
			return t.callPOP(cmd, func(ctx context.Context, pop *api.Client) error {
				added, err := pop.AddKey(ctx, key)
				if err != nil {
					return err
				}
				return t.cli.printText(added, added.ID+" added\n")
			})
		},
	}
}

// keyCommand returns a command that calls do with the id of one key.
func (t *target) keyCommand(use, short, done string, force *bool, long string, do func(*api.Client, context.Context, string, bool) error) *cobra.Command {
	verb, _, _ := strings.Cut(use, " ")
	cmd := &cobra.Command{
		Use: use, Short: short, Long: long,
		Example: "  edgeproxy keys " + verb + " 3f2a9c0b1d4e5f60",
		Args:    checkArgs("an ID"),
		RunE: func(cmd *cobra.Command, args []string) error {
			return t.callPOP(cmd, func(ctx context.Context, pop *api.Client) error {
				if err := do(pop, ctx, args[0], *force); err != nil {
					return err
				}
				return t.printDone(args[0], done)
			})
		},
	}
	cmd.Flags().BoolVar(force, "force", false, "continue even if this cuts a POP off from the mesh")
	return cmd
}
