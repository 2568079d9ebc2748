package upgrade

import (
	"encoding/json"
	"io"
	"math"
	"os"
	"time"

	"github.com/edgeproxy/edgeproxy/proxy/route/reports"
)

// A successor inherits the last load reports of the other POPs. Otherwise it would take their connections for 0 until it
// has heard from them. The old process passes an empty file, and fills it when it has got its last report.

// peerReport is the state of another POP. Its JSON passes between processes of different versions.
type peerReport struct {
	POP         string           `json:"pop"`
	Incarnation uint64           `json:"incarnation"`
	Seq         uint64           `json:"seq"`
	At          time.Time        `json:"at"`
	Counts      map[string]int64 `json:"counts,omitempty"`
	Notes       reports.Notes    `json:"notes,omitempty"`
}

// AddPeerReports adds the file that WritePeerReports fills.
func (h *Handover) AddPeerReports(db string) (err error) {
	h.peerReports, err = createNameless(db, FilePeerReports)
	if err == nil {
		h.Add(FilePeerReports, h.peerReports)
	}
	return err
}

// WritePeerReports writes the reports into the file of AddPeerReports, if there is one. Call it before Finish.
func (h *Handover) WritePeerReports(all []reports.Report) error {
	if h.peerReports == nil {
		return nil
	}
	var saved []peerReport
	for _, r := range all {
		saved = append(saved, peerReport{r.POP, r.Incarnation, r.Seq, r.At, r.Counts, r.Notes})
	}
	return json.NewEncoder(h.peerReports).Encode(saved)
}

// ReadPeerReports reads the file of WritePeerReports into s.PeerReports. Call it after Await.
func (s *State) ReadPeerReports(f *os.File) error {
	var saved []peerReport
	if err := json.NewDecoder(io.NewSectionReader(f, 0, math.MaxInt64)).Decode(&saved); err != nil {
		return err
	}
	now := time.Now()
	for _, r := range saved {
		at := now.Add(r.At.Sub(now)) // by the monotonic clock from here on
		s.PeerReports = append(s.PeerReports, reports.Report{
			POP: r.POP, Incarnation: r.Incarnation, Seq: r.Seq, At: at, Whole: true, IsInherited: true, Counts: r.Counts, Notes: r.Notes,
		})
	}
	return nil
}
