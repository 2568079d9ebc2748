package mesh

import (
	"time"

	"github.com/edgeproxy/edgeproxy/mesh/schema"
)

var popMaintenance = &schema.Table{Name: "pop_maintenance", Help: "POPs that an operator has taken out of service. Load balancers are told to send them no new clients; clients that still come are served.", Columns: []schema.Column{
	keyColumn("pop", "name of the POP", func(m *Maintenance) *string { return &m.POP }),
	{Name: "until", Help: "when the maintenance ends by itself", Default: "never",
		Field: field(unixTime(time.Second), func(m *Maintenance) *time.Time { return &m.Until })},
}}

// Maintenance is the maintenance of a POP, which an operator has taken out of service.
type Maintenance struct {
	POP   string
	Until time.Time // zero: until an operator ends it
}

// ParsePopMaintenance reads a row of pop_maintenance, with the values in the order of
// its columns. The error is a *FieldError or FieldErrors.
func ParsePopMaintenance(row []any) (Maintenance, error) {
	return parseRow[Maintenance](popMaintenance, row)
}

// MaintenanceOf returns the maintenance of a POP. It returns false if the POP is in service at the
// time now.
func (s *Snapshot) MaintenanceOf(pop string, now time.Time) (Maintenance, bool) {
	m, ok := s.Maintenance[pop]
	return m, ok && (m.Until.IsZero() || now.Before(m.Until))
}

// addMaintenance adds the rows of pop_maintenance. If the time of a row is invalid, the POP stays
// out of service until an operator ends it: the author of the row wanted no clients there.
func (s *Snapshot) addMaintenance(rows [][]any) {
	for i, row := range rows {
		m, err := ParsePopMaintenance(row)
		s.addProblems("pop_maintenance", rowName(row, i), m.POP != "", err)
		if m.POP != "" {
			if s.Maintenance == nil {
				s.Maintenance = map[string]Maintenance{}
			}
			s.Maintenance[m.POP] = m
		}
	}
}
