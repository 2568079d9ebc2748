package admin

import (
	"slices"
	"strings"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/crdt"
	"github.com/edgeproxy/edgeproxy/crdt/history"
	"github.com/edgeproxy/edgeproxy/crdt/sqlite"
)

// This file finds the deploys in the history. One deploy makes up to maxSteps changes, which a list shows as one entry.

// deployStep is the part of a deploy that a change is.
type deployStep int

const (
	noStep deployStep = iota
	stepAddCopies
	stepSwitch
	stepTakeBack
	stepRemoveCopies

	maxSteps = 4
)

func stepOf(c history.Change) deployStep {
	i := slices.IndexFunc(c.Rows, func(r history.Row) bool { return r.Table == sqlite.Backends.Name })
	switch {
	case c.Author.Via != history.ViaDeploy:
		return noStep
	case c.Author.Undoes != "":
		return stepTakeBack
	case i < 0:
		return stepSwitch
	case c.Rows[i].Exists:
		return stepAddCopies
	}
	return stepRemoveCopies
}

// drainsOf returns the backends whose drain a change has begun or ended. Those that it has added or removed do not count.
func drainsOf(c history.Change) (drained, enabled []string) {
	cameOrWent := map[crdt.Value]bool{}
	for _, r := range c.Rows {
		if r.Table == sqlite.Backends.Name && r.Existed != r.Exists {
			cameOrWent[r.Key] = true
		}
	}
	for _, r := range c.Rows {
		if r.Table != sqlite.BackendOptions.Name || cameOrWent[r.Key] {
			continue
		}
		for _, cell := range r.Cells {
			switch {
			case cell.Column != "draining":
			case cell.New == crdt.IntValue(1):
				drained = append(drained, keyText(r.Key))
			case cell.Old == crdt.IntValue(1):
				enabled = append(enabled, keyText(r.Key))
			}
		}
	}
	return drained, enabled
}

// listedChange is a change, and for a deploy what its other changes add to it.
type listedChange struct {
	history.Change
	result string   // one of the values of api.Change.Result, or ""
	steps  []string // the IDs of the other changes, the earliest first
}

// foldDeploys returns one entry for each deploy, and one for each other change. Both lists have the latest first.
// A deploy is listed as its switch, because an undo of that change reverts it.
func foldDeploys(changes []history.Change) []*listedChange {
	var all []*listedChange
	bySwitch := map[string]*listedChange{}
	byCopy := map[crdt.Value]*listedChange{} // the deploy that has added the backend with this ID
	for _, c := range slices.Backward(changes) {
		entry, ofCopies := &listedChange{Change: c}, deployOfCopies(c, byCopy)
		switch step := stepOf(c); {
		case step == stepAddCopies:
			entry.result = api.DeployNotSwitched
			for _, r := range c.Rows {
				byCopy[r.Key] = entry
			}
		case step == stepSwitch && ofCopies != nil && ofCopies.result == api.DeployNotSwitched:
			all = slices.DeleteFunc(all, func(other *listedChange) bool { return other == ofCopies })
			*ofCopies = listedChange{c, api.DeploySwitched, append(ofCopies.steps, ofCopies.ID)}
			entry, bySwitch[c.ID] = ofCopies, ofCopies
		case step == stepSwitch:
			entry.result, bySwitch[c.ID] = api.DeploySwitched, entry
		case step == stepTakeBack && bySwitch[c.Author.Undoes] != nil:
			deploy := bySwitch[c.Author.Undoes]
			deploy.result, deploy.steps = api.DeployTakenBack, append(deploy.steps, c.ID)
			continue
		case step == stepRemoveCopies && ofCopies != nil:
			ofCopies.steps = append(ofCopies.steps, c.ID)
			continue
		case step == noStep:
			for id := range strings.FieldsSeq(c.Author.Undoes) {
				if deploy := bySwitch[id]; deploy != nil {
					deploy.result = api.DeployUndone
				}
			}
		}
		all = append(all, entry)
	}
	slices.Reverse(all)
	return all
}

// deployOfCopies returns the deploy that has added one of the backends of a change, or nil.
func deployOfCopies(c history.Change, byCopy map[crdt.Value]*listedChange) (latest *listedChange) {
	for _, r := range c.Rows {
		if deploy := byCopy[r.Key]; deploy != nil && (latest == nil || deploy.At > latest.At) {
			latest = deploy
		}
	}
	return latest
}
