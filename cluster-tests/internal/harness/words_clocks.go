package harness

import (
	"errors"
	"fmt"
	"math"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/api"
)

// skewClock makes the POP's clock wrong by a duration. The POP reads that from
// a file: at once if it was started with one, else from its next start on. The
// file is not on the POP's disk, which may be full.
func (p *POP) skewClock(t testing.TB, by string) error {
	file, given := strings.CutPrefix(p.Setting("CLUSTERTESTS_SKEW"), "@")
	if !given {
		file = filepath.Join(t.TempDir(), "skew")
		p.SetEnv("CLUSTERTESTS_SKEW", "@"+file)
	}
	next := file + ".next" // renamed, so that the POP never reads half a file
	if err := os.WriteFile(next, []byte(by), 0o644); err != nil {
		return err
	}
	return os.Rename(next, file)
}

func (s *Stage) checkLatest(args []string) error {
	s.Recorder.mu.Lock()
	var last *Write
	for i := range s.Recorder.Writes {
		if w := &s.Recorder.Writes[i]; w.Row == args[0] && w.Err == nil {
			last = w
		}
	}
	s.Recorder.mu.Unlock()
	if last == nil {
		return fmt.Errorf("nobody has written %s", args[0])
	}
	for _, p := range s.runningPOPs() {
		rows, err := scenarioRows(p)
		if err != nil {
			return err
		}
		if got, there := rows[args[0]]; !there && last.Value != Absent || there && got != last.Value {
			return fmt.Errorf("%s has %d, want %d, which was written last%s", p.Node, got, last.Value, s.Recorder.history(args[0]))
		}
	}
	return nil
}

func (s *Stage) checkQuarantine(args []string) error {
	want, err := strconv.Atoi(args[1])
	if err != nil {
		return err
	}
	return s.eachPOP(args[:1], func(_ string, p *POP) error {
		st, err := GetJSON[api.Status](p, "status")
		if err == nil && st.Records.Quarantined != want {
			held, listErr := GetJSON[[]api.Quarantined](p, "quarantine")
			err = errors.Join(fmt.Errorf("%d rows wait, want %d: %v", st.Records.Quarantined, want, held), listErr)
		}
		return err
	})
}

func (s *Stage) checkNeverQuarantined([]string) error {
	return s.eachPOP(s.Names(), func(_ string, p *POP) error {
		if n := p.Metric(s.T, "edgeproxy_records_held_total"); n != 0 {
			return fmt.Errorf("it has quarantined %g records", n)
		}
		return nil
	})
}

func (s *Stage) checkPeerClocks([]string) error {
	return s.eachPOP(s.Names(), func(_ string, p *POP) error {
		st, err := GetJSON[api.Status](p, "status")
		if err != nil {
			return err
		}
		for _, peer := range st.Peers {
			if math.Abs(peer.Offset) > 500 {
				return fmt.Errorf("the clock of %s is %.0f ms beside its own", peer.Node, peer.Offset)
			}
		}
		return nil
	})
}

// checkClockOffset checks the clock's offset in the API and in the output of "edgeproxy
// status".
func (s *Stage) checkClockOffset(args []string) error {
	want, err := time.ParseDuration(args[1])
	if err != nil {
		return err
	}
	return s.eachPOP(args[:1], func(_ string, p *POP) error {
		st, err := GetJSON[api.Status](p, "status")
		if err != nil {
			return err
		}
		const close = 500 * time.Millisecond
		if off := time.Duration(-st.Offset * float64(time.Millisecond)); (off - want).Abs() > close {
			return fmt.Errorf("its clock is %v beside the mesh's, want %v", off, want)
		}
		if want == 0 {
			return nil
		}
		out, err := p.Command("status").Output()
		if err != nil {
			return err
		}
		var off float64
		for _, line := range LinesWith(string(out), "ms from mesh time") {
			_, text, _ := strings.Cut(line, "clock")
			if _, err := fmt.Sscanf(text, "%f ms", &off); err != nil {
				return fmt.Errorf("%s: %w", line, err)
			}
		}
		if (time.Duration(off*float64(time.Millisecond)) - want).Abs() > close {
			return fmt.Errorf("edgeproxy status does not say that its clock is %v beside the mesh's:\n%s", want, out)
		}
		return nil
	})
}
