//go:build slow

package lifecycle

import (
	"fmt"
	"slices"
	"strings"
	"testing"
)

// allowedFailures says what the clients of each kind of service may notice during an event: at
// the POP to which it happens, and at the other POPs. Between events they may notice nothing.
//
//	cut    open connections are cut
//	down   open connections are cut, and new ones are refused
//	any    open and new connections fail in any way
//
// The apps of link run on the machines of all POPs but the first. So the connections to an app
// end with its POP, and the first POP has no app while it is cut off. "crash" and "links fail" are
// moments: they affect only the connections that are open then.
//
// The apps of httplink and website run beside those of link. Their requests end before a
// POP stops. A request that is sent into a link that has just been cut gets no answer. With early
// data, which website has, a POST is in that link before the POP can know, and cannot be repeated.
// The same goes for a POST of httplink that gets a pooled connection.
//
// "rollback" goes to the last release.
const allowedFailures = `
event                   | at     | tcp  | passthrough | ordered | files | link | port80 | http | httplink | website
upgrade                 | all    | none | none        | none    | none  | none   | none   | none | none       | none
option changed          | all    | none | none        | none    | none  | none   | none   | none | none       | none
service added, removed  | all    | none | none        | none    | none  | none   | none   | none | none       | none
restart                 | it     | down | down        | down    | down  | down   | down   | down | down       | down
restart                 | others | none | none        | none    | none  | cut    | none   | none | none       | none
crash                   | it     | any  | any         | any     | any   | any    | any    | any  | any        | any
crash                   | others | none | none        | none    | none  | any    | none   | none | any        | any
links fail              | all    | none | none        | none    | none  | any    | none   | none | any        | any
pair cut                | all    | none | none        | none    | none  | cut    | none   | none | any        | any
only server cut off     | all    | none | none        | none    | none  | any    | none   | none | any        | any
detour                  | all    | none | none        | none    | none  | none   | none   | none | none       | none
behind NAT              | all    | none | none        | none    | none  | none   | none   | none | none       | none
just cut off            | it     | none | none        | none    | none  | any    | none   | none | any        | any
just cut off            | others | none | none        | none    | none  | none   | none   | none | cut        | any
cut off                 | it     | none | none        | none    | none  | any    | none   | none | any        | any
cut off                 | others | none | none        | none    | none  | none   | none   | none | none       | none
restart while cut off   | it     | down | down        | down    | down  | any    | down   | down | any        | any
restart while cut off   | others | none | none        | none    | none  | none   | none   | none | none       | none
app dead                | all    | any  | any         | any     | any   | any    | none   | any  | any        | any
app hangs               | all    | any  | any         | any     | any   | any    | none   | any  | any        | any
port shut               | it     | any  | none        | none    | none  | none   | none   | none | none       | none
port shut               | others | none | none        | none    | none  | none   | none   | none | none       | none
wrong row               | all    | any  | none        | none    | none  | none   | none   | any  | none       | none
backend ejected         | all    | none | none        | none    | none  | none   | none   | none | none       | none
scanners                | all    | none | none        | none    | none  | none   | none   | none | none       | none
POP added               | all    | none | none        | none    | none  | none   | none   | none | none       | none
ephemeral POP stops     | all    | none | none        | none    | none  | none   | none   | none | none       | none
POP forgotten           | all    | none | none        | none    | none  | none   | none   | none | none       | none
POP expelled            | all    | none | none        | none    | none  | none   | none   | none | none       | none
rollback                | all    | none | none        | none    | none  | none   | none   | none | none       | none
return from rollback    | all    | none | none        | none    | none  | none   | none   | none | none       | none
`

// symptom is what a client notices of a failure.
type symptom string

const (
	refused  symptom = "refused"
	cut      symptom = "cut"
	unserved symptom = "accepted and not served"
	mixedUp  symptom = "served by another app" // never allowed
)

// cellMeanings has the symptoms that each word of the table allows.
var cellMeanings = map[string][]symptom{
	"none": nil,
	"cut":  {cut},
	"down": {refused, cut},
	"any":  {refused, cut, unserved},
}

// cell is a place in the table.
type cell struct {
	event, service string
	atTarget       bool // at the POP to which the event happens
}

// allowances is a parsed table of allowed failures.
type allowances map[cell][]symptom

func parseAllowances(table string) (allowances, error) {
	var rows [][]string
	for line := range strings.Lines(strings.TrimSpace(table)) {
		row := strings.Split(line, "|")
		for i := range row {
			row[i] = strings.TrimSpace(row[i])
		}
		rows = append(rows, row)
	}
	all, head := allowances{}, rows[0]
	for _, row := range rows[1:] {
		if len(row) != len(head) {
			return nil, fmt.Errorf("row %q has %d cells, want %d", row, len(row), len(head))
		}
		places, ok := map[string][]bool{"it": {true}, "others": {false}, "all": {true, false}}[row[1]]
		if !ok {
			return nil, fmt.Errorf("row %q is at %q, want it, others or all", row, row[1])
		}
		for i, service := range head[2:] {
			symptoms, ok := cellMeanings[row[2+i]]
			if !ok {
				return nil, fmt.Errorf("row %q has the unknown word %q", row, row[2+i])
			}
			for _, atTarget := range places {
				all[cell{row[0], service, atTarget}] = symptoms
			}
		}
	}
	return all, nil
}

func (a allowances) allows(c cell, s symptom) bool { return slices.Contains(a[c], s) }

func TestUpgradesAndOptionsMayCauseNoFailure(t *testing.T) {
	table, err := parseAllowances(allowedFailures)
	if err != nil {
		t.Fatal(err)
	}
	for c, symptoms := range table {
		if (c.event == "upgrade" || c.event == "option changed") && len(symptoms) > 0 {
			t.Errorf("%+v allows %q", c, symptoms)
		}
	}
}
