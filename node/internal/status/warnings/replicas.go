package warnings

import (
	"fmt"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/internal/human"
	"github.com/edgeproxy/edgeproxy/mesh"
)

// SpreadAdvice returns advice for the result of POP.Unspread. A backend that follows a primary uses one address on purpose.
func SpreadAdvice(unspread []mesh.Backend) (all []api.Warning) {
	for _, b := range unspread {
		if isInUse(&b) && b.Checks != mesh.ChecksPrimary {
			all = append(all, api.Warning{App: b.App, Subject: b.ID, Command: "edgeproxy backend set " + human.ShellQuote(b.ID) + " --spread",
				Text: fmt.Sprintf("the name %s has several addresses, and the backend %s uses only one; if they are replicas, --spread uses all", b.Host, b.ID)})
		}
	}
	return all
}

// TakeOutCommand returns the command that replaces a replica by a disabled row. That has the replica's id, so its
// open connections still count.
func TakeOutCommand(b *mesh.Backend) string {
	command := fmt.Sprintf("edgeproxy backend add %s --app %s --region %s --addr %s",
		human.ShellQuote(b.ID), human.ShellQuote(b.App), b.Region, human.ShellQuote(b.Addr.String()))
	if b.At != "" {
		command += " --pop " + human.ShellQuote(b.At)
	}
	return command + " --disabled"
}

// drainCommand returns the command that keeps new clients from one backend or replica.
func drainCommand(snap *mesh.Snapshot, id string) string {
	if b, ok := snap.Backend(id); ok && b.Row != "" {
		return TakeOutCommand(b)
	}
	return "edgeproxy backend drain " + human.ShellQuote(id)
}

// setCommand returns the start of the command that changes a backend, or the row of a replica.
func setCommand(snap *mesh.Snapshot, id string) string {
	if b, ok := snap.Backend(id); ok && b.Row != "" {
		id = b.Row
	}
	return "edgeproxy backend set " + human.ShellQuote(id)
}

// replacesReplica reports whether a row has the id of another row's replica.
func replacesReplica(snap *mesh.Snapshot, id string) bool {
	row, _, _ := mesh.ParseReplicaID(id)
	b, ok := mesh.SampleBackend(snap, row)
	return ok && b.Spread
}
