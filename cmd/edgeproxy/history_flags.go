package main

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/crdt/sqlite"
	"github.com/edgeproxy/edgeproxy/internal/human"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/mesh/schema"
)

// inFlags returns cells as the commands name them. The cells of a service or backend come together, whichever
// tables store them.
func inFlags(cells []api.Cell) (all []api.Cell) {
	order := map[[2]string]int{}
	for _, c := range cells {
		if c, isSetting := asFlag(c); isSetting {
			row := [2]string{c.Table, c.Key}
			order[row], all = cmp.Or(order[row], len(order)+1), append(all, c)
		}
	}
	rank := func(c api.Cell) int { // describeRow expects the key first
		if c.Column == sqlite.KeyColumn(c.Table) {
			return 2 * order[[2]string{c.Table, c.Key}]
		}
		return 2*order[[2]string{c.Table, c.Key}] + 1
	}
	slices.SortStableFunc(all, func(a, b api.Cell) int { return rank(a) - rank(b) })
	return withoutUnusedAddresses(all)
}

// withoutUnusedAddresses leaves out the port of a new Unix socket, and the address of a new directory. A former port stays,
// because it belongs to the former address.
func withoutUnusedAddresses(cells []api.Cell) []api.Cell {
	isSocket, isDirectory := map[string]bool{}, map[string]bool{}
	for _, c := range cells {
		isSocket[c.Key] = isSocket[c.Key] || c.Column == "--addr" && c.Old == nil && namesSocket(c.New)
		isDirectory[c.Key] = isDirectory[c.Key] || c.Column == "--files" && c.New != nil
	}
	return slices.DeleteFunc(cells, func(c api.Cell) bool {
		isNewAddress := c.Old == nil && (c.Column == "--addr" || c.Column == "port")
		return c.Table == sqlite.Backends.Name && (isSocket[c.Key] && c.Column == "port" || isDirectory[c.Key] && isNewAddress)
	})
}

// namesSocket reports whether a value of the column wg_ip is a Unix socket.
func namesSocket(value any) bool { return strings.HasPrefix(fmt.Sprint(value), mesh.SocketPrefix) }

// asFlag returns a cell of a service or backend with the name of its flag, if it has one. It returns false if the cell
// only says that a row for one setting has come or gone, or that a backend's state is as before.
func asFlag(c api.Cell) (_ api.Cell, isSetting bool) {
	owner, key, name := c.Table, c.Key, c.Column
	if c.Table == sqlite.Options.Name {
		owner, key, name = schema.CutOptionID(c.Key)
	} else if t := mesh.Tables.Get(c.Table); t != nil && !t.ByPOPs {
		owner = cmp.Or(t.Extends, owner)
	}
	if owner != sqlite.Services.Name && owner != sqlite.Backends.Name || name == "restrict_routes" { // routeDifferences shows those
		return c, true
	}
	isSetting = owner == c.Table || c.Column != sqlite.KeyColumn(c.Table)
	c.Table, c.Key, c.Column = owner, key, name
	if state, ok := backendStates[name]; ok {
		return c, isSetting && state.word(c.Old) != state.word(c.New)
	}
	settings := mesh.Tables.Settings(owner)
	i := slices.IndexFunc(settings, func(s schema.Column) bool { return s.Name == name })
	if i < 0 || settings[i].Flag == "" && name != "error_page" && name != "wg_ip" {
		return c, isSetting
	}
	c.Column = flagOf(settings[i].Key())
	for _, value := range []*any{&c.Old, &c.New} {
		if text := fmt.Sprint(*value); settings[i].Field.Kind == schema.Bool {
			*value = cmp.Or(map[string]string{"1": "on", "0": "off", "<nil>": "off"}[text], text)
		} else if _, err := strconv.Atoi(text); err == nil && settings[i].Field.Unit != "" {
			*value = text + settings[i].Field.Unit
		} else if strings.Contains(text, "\n") {
			*value = describeSetting(text)
		}
	}
	return c, isSetting
}

// backendState is a column that commands such as "backend drain" set, with their words for its values.
type backendState struct{ unset, off, on string }

var backendStates = map[string]backendState{
	"healthy":  {"enabled", "disabled", "enabled"},
	"draining": {"drain ended", "drain ended", "drained"},
	"deleted":  {"restored", "restored", "marked as deleted"},
}

func (s backendState) word(value any) string {
	return cmp.Or(map[string]string{"NULL": s.unset, "0": s.off}[formatValue(value)], s.on)
}

// isRuleID reports whether the key of a client rule is one that the commands write. SQL can choose any.
func isRuleID(key string) bool {
	clients, _, _ := strings.Cut(strings.TrimPrefix(key, "temporary "), " ")
	_, err := mesh.ParseClients(clients)
	return err == nil
}

// asClientCommand returns the command that makes a change of a client rule, and its argument.
func asClientCommand(cells []api.Cell) (command, clients string) {
	id, isTemporary := strings.CutPrefix(cells[0].Key, "temporary ")
	clients, app, _ := strings.Cut(id, " ")
	action, end := "rule renewed", ""
	for _, c := range cells {
		switch until, _ := strconv.ParseInt(formatValue(c.New), 10, 64); {
		case c.Column == "action":
			action = fmt.Sprint(cmp.Or(c.New, any("forget")))
		case c.Column == "until_ms" && until > 0:
			end = ", until " + human.Time(time.UnixMilli(until))
		}
	}
	if app != "" {
		action += " --app " + app
	}
	if isTemporary && end == "" {
		end = " (a temporary rule)"
	}
	return "client " + action + end, clients
}

// countRows returns the number of rows that cells belong to. Those of one row follow each other.
func countRows(cells []api.Cell) int {
	return len(slices.CompactFunc(slices.Clone(cells), func(a, b api.Cell) bool { return a.Table == b.Table && a.Key == b.Key }))
}
