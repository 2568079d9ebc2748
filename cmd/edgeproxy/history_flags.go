package main

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/crdt/sqlite"
	"github.com/edgeproxy/edgeproxy/internal/schema"
	"github.com/edgeproxy/edgeproxy/mesh"
)

// inFlags returns cells as the commands name them. The cells of a service or backend come together, whichever
// tables store them.
func inFlags(cells []api.Cell) (all []api.Cell) {
	order := map[[2]string]int{}
	for _, c := range cells {
		c, isSetting := asFlag(c)
		if row := [2]string{c.Table, c.Key}; isSetting && order[row] == 0 {
			order[row] = len(order) + 1
		}
		if isSetting {
			all = append(all, c)
		}
	}
	rank := func(c api.Cell) int { // describeRow expects the key first
		if c.Column == sqlite.KeyColumn(c.Table) {
			return 2 * order[[2]string{c.Table, c.Key}]
		}
		return 2*order[[2]string{c.Table, c.Key}] + 1
	}
	slices.SortStableFunc(all, func(a, b api.Cell) int { return rank(a) - rank(b) })
	return all
}

// asFlag returns a cell of a service or backend with the name of its flag, if it has one. It returns false if the cell
// only says that a row for one setting has come or gone.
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
	settings := mesh.Tables.Settings(owner)
	i := slices.IndexFunc(settings, func(s schema.Column) bool { return s.Name == name })
	if i < 0 || settings[i].Flag == "" && name != "error_page" {
		return c, isSetting
	}
	c.Column = flagOf(settings[i].Key())
	for _, value := range []*any{&c.Old, &c.New} {
		if text := fmt.Sprint(*value); settings[i].Field.Kind == schema.Bool {
			*value = cmp.Or(map[string]string{"1": "on", "0": "off", "<nil>": "off"}[text], text)
		} else if strings.Contains(text, "\n") {
			*value = describeSetting(text)
		}
	}
	return c, isSetting
}

// countRows returns the number of rows that cells belong to. Those of one row follow each other.
func countRows(cells []api.Cell) int {
	return len(slices.CompactFunc(slices.Clone(cells), func(a, b api.Cell) bool { return a.Table == b.Table && a.Key == b.Key }))
}
