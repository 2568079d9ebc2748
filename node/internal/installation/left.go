package installation

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"time"

	"github.com/edgeproxy/edgeproxy/internal/disk"
)

// bootID is a file whose content changes at each boot. Only Linux has it.
var bootID = "/proc/sys/kernel/random/boot_id"

// ErrLeft is wrapped by the error of a POP that stays out of the mesh.
var ErrLeft = errors.New(`this POP has left the mesh by "edgeproxy pop leave", and stays out`)

// restartTime is the time after the drain in which a container's restart policy starts it again.
const restartTime = time.Minute

// isContainer reports whether a container ends with this process.
var isContainer = ContainerEndsWithProcess

func leftFile(db string) string { return db + ".left" }

// MarkLeft records that the POP of a database has left the mesh.
func MarkLeft(db string) error {
	boot, _ := disk.ReadFile(bootID) // without it, every start counts as one by an operator
	return disk.WriteFile(leftFile(db), boot, 0o600)
}

// CheckLeft returns an error if the POP has left the mesh, and it is probably the machine that starts it now: after
// a reboot, by the restart policy of a container, or by socket activation. drain is the time that the POP takes to
// stop. It changes nothing.
func CheckLeft(db string, drain time.Duration, isSocketActivated bool) error {
	leftIn, err := disk.ReadFile(leftFile(db))
	if err != nil {
		return nil
	}
	if isSocketActivated {
		return fmt.Errorf("%w; each client starts it until you disable and stop its socket units, or to join again delete %s", ErrLeft, leftFile(db))
	}
	boot, _ := disk.ReadFile(bootID)
	info, err := os.Stat(leftFile(db))
	restarted := err == nil && isContainer() && time.Since(info.ModTime()) < drain+restartTime
	if restarted || !bytes.Equal(boot, leftIn) {
		return fmt.Errorf("%w; disable its service or stop its container, or to join again delete %s", ErrLeft, leftFile(db))
	}
	return nil
}

// Rejoin is CheckLeft for a start. An operator's start lets the POP join again. After a refused one it stays out.
func Rejoin(db string, drain time.Duration, isSocketActivated bool) error {
	if err := CheckLeft(db, drain, isSocketActivated); err != nil {
		return errors.Join(err, disk.WriteFile(leftFile(db), []byte("stays out\n"), 0o600)) // which is no boot's ID
	}
	_ = os.Remove(leftFile(db)) // if it fails, the start after the next boot names the file
	return nil
}
