package installation

import (
	"bytes"
	"fmt"
	"os"

	"github.com/edgeproxy/edgeproxy/internal/atomicfile"
)

// bootID is a file whose content changes at each boot. Only Linux has it.
var bootID = "/proc/sys/kernel/random/boot_id"

func leftFile(db string) string { return db + ".left" }

// MarkLeft records that the POP of a database has left the mesh.
func MarkLeft(db string) error {
	boot, _ := os.ReadFile(bootID) // without it, every start counts as one by an operator
	return atomicfile.Write(leftFile(db), boot, 0o600)
}

// CheckLeft returns an error if the POP has left the mesh before the last boot, because then it is probably
// the machine that starts it. A start in the same boot is an operator's, and lets the POP join again.
func CheckLeft(db string) error {
	leftIn, err := os.ReadFile(leftFile(db))
	if err != nil {
		return nil
	}
	if boot, _ := os.ReadFile(bootID); !bytes.Equal(boot, leftIn) {
		return fmt.Errorf("this POP has left the mesh by \"edgeproxy pop leave\", and stays out; disable its service, or to join again delete %s", leftFile(db))
	}
	_ = os.Remove(leftFile(db)) // if it fails, the start after the next boot names the file
	return nil
}
