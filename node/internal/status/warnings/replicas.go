package warnings

import (
	"fmt"

	"al.essio.dev/pkg/shellescape"
	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/mesh"
)

// SpreadAdvice returns advice for the result of POP.Unspread. A backend that follows a primary uses one address on purpose.
func SpreadAdvice(unspread []mesh.Backend) (all []api.Warning) {
	for _, b := range unspread {
		if isInUse(&b) && b.Checks != mesh.ChecksPrimary {
			all = append(all, api.Warning{App: b.App, Subject: b.ID, Command: "edgeproxy backend set " + shellescape.Quote(b.ID) + " --spread",
				Text: fmt.Sprintf("the name %s has several addresses, and the backend %s uses only one; if they are replicas, --spread uses all", b.Host, b.ID)})
		}
	}
	return all
}

// TakeOutCommand returns the command that replaces a replica by a disabled row. That has the replica's id, so its
// open connections still count.
func TakeOutCommand(b *mesh.Backend) string {
	command := fmt.Sprintf("edgeproxy backend add %s --app %s --region %s --addr %s",
		shellescape.Quote(b.ID), shellescape.Quote(b.App), b.Region, shellescape.Quote(b.Addr.String()))
	if b.At != "" {
		command += " --pop " + shellescape.Quote(b.At)
	}
	return command + " --disabled"
}

// drainCommand returns the command that keeps new clients from one backend or replica.
func drainCommand(snap *mesh.Snapshot, id string) string {
	if b, ok := snap.Backend(id); ok && b.Row != "" {
		return TakeOutCommand(b)
	}
	return "edgeproxy backend drain " + shellescape.Quote(id)
}

// setCommand returns the start of the command that changes a backend, or the row of a replica.
func setCommand(snap *mesh.Snapshot, id string) string {
	if b, ok := snap.Backend(id); ok && b.Row != "" {
		id = b.Row
	}
	return "edgeproxy backend set " + shellescape.Quote(id)
}
