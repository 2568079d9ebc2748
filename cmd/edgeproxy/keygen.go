package main

import (
	"crypto/rand"
	"encoding/base64"
	"errors"
	"fmt"
	"io/fs"
	"os"

	"github.com/spf13/cobra"
)

// keyBytes is the length of the secret that the POPs of a mesh share.
const keyBytes = 32

func newKeygen(c *cli) *cobra.Command {
	return &cobra.Command{
		Use:     "keygen [file...]",
		GroupID: groupPOP,
		Short:   "Print a new secret for a mesh",
		Long: `Prints 32 random bytes in base64: the secret that all POPs of a mesh share, for
EDGEPROXY_CLUSTER_KEY. Anyone with the secret can join the mesh and change its
routing, so keep it in a file that only edgeproxy can read. A single POP needs
no secret.

With file names, it writes a different secret to each file, readable only by the
owner. Existing files are not changed. Use this on machines without a shell.`,
		Example: `  edgeproxy keygen
  (umask 077 && edgeproxy keygen > cluster.key)
  edgeproxy keygen cluster.key api.token`,
		Args:              cobra.ArbitraryArgs,
		ValidArgsFunction: completeFiles,
		RunE: func(_ *cobra.Command, files []string) error {
			if len(files) == 0 {
				_, err := fmt.Fprintln(c.stdout, newSecret())
				return err
			}
			for _, name := range files {
				if err := c.writeSecret(name); err != nil {
					return err
				}
			}
			return nil
		},
	}
}

func newSecret() string {
	key := make([]byte, keyBytes)
	rand.Read(key) // never fails: it ends the process instead
	return base64.StdEncoding.EncodeToString(key)
}

// writeSecret writes a new secret to a file and syncs it to the disk. A file that exists stays as it
// is. If writing fails, the file is removed, because an incomplete secret would never be replaced.
func (c *cli) writeSecret(name string) error {
	f, err := os.OpenFile(name, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if errors.Is(err, fs.ErrExist) {
		_, err := fmt.Fprintln(c.stdout, name, "already exists, not changed")
		return err
	}
	if err != nil {
		return err
	}
	_, err = fmt.Fprintln(f, newSecret())
	if err = errors.Join(err, f.Sync(), f.Close()); err != nil {
		_ = os.Remove(name)
		return err
	}
	_, err = fmt.Fprintln(c.stdout, name, "created")
	return err
}
