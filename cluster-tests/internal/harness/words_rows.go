package harness

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"strconv"
	"strings"
	"time"

	"github.com/edgeproxy/edgeproxy/api"
)

// scenarioApp is the app of the rows that scenarios write. They are backends
// that get no clients; their weight is the value that identifies a write.
const scenarioApp = "w"

// writeRow writes a row with sqlite3 or through the API, whether or not the row is
// there already.
func writeRow(p *POP, row string, value int, sqlite bool) error {
	if sqlite {
		return p.Write(fmt.Sprintf("INSERT INTO backends VALUES ('%s','%s','sa','127.0.0.1',9,0,%d,10,0,0) ON CONFLICT (id) DO UPDATE SET weight=excluded.weight",
			row, scenarioApp, value))
	}
	err := p.changeWithStatus("POST", "backends", fmt.Sprintf(`{"id":"%s","app":"%s","region":"sa","addr":"127.0.0.1:9","healthy":false,"weight":%d,"soft_limit":10}`,
		row, scenarioApp, value), http.StatusCreated)
	if errors.Is(err, errConflict) {
		err = p.changeWithStatus("PATCH", "backends/"+row, fmt.Sprintf(`{"weight":%d}`, value), http.StatusOK)
	}
	return err
}

func deleteRow(p *POP, row string, sqlite bool) error {
	if sqlite {
		return p.Write("DELETE FROM backends WHERE id='" + row + "'")
	}
	return p.changeWithStatus("DELETE", "backends/"+row, "", http.StatusNoContent)
}

var errConflict = errors.New("it is there")

// changeWithStatus returns an error unless the status code is want, and errConflict for 409.
func (p *POP) changeWithStatus(method, path, body string, want int) error {
	a, err := p.Request(method, "/api/v1/"+path, body)
	switch {
	case err != nil:
		return err
	case a.Code == http.StatusConflict:
		return errConflict
	case a.Code != want:
		return fmt.Errorf("%s %s: %d %s", method, path, a.Code, strings.TrimSpace(a.Body))
	}
	return nil
}

func (s *Stage) write(args []string) error {
	return s.eachPOP(args[:1], func(name string, p *POP) error {
		value := s.Recorder.NextValue()
		return s.Recorder.record(name, args[1], value, func() error { return writeRow(p, args[1], value, value%2 == 0 || s.down[name]) })
	})
}

func (s *Stage) remove(args []string) error {
	return s.eachPOP(args[:1], func(name string, p *POP) error {
		return s.Recorder.record(name, args[1], Absent, func() error { return deleteRow(p, args[1], true) })
	})
}

// writeInterval is the time between two writes to a POP.
const writeInterval = 100 * time.Millisecond

// startWriting starts one writer for each POP. It writes rows of its own and
// some that all writers share.
func (s *Stage) startWriting([]string) error {
	if s.writers != nil {
		return errors.New("it is being written already")
	}
	ctx, end := context.WithCancel(context.Background())
	s.writers = &workerGroup{end: end}
	for i, name := range s.Names() {
		p, r := s.POPs[name], rand.New(rand.NewPCG(s.seed, uint64(100+i)))
		s.writers.all.Go(func() { s.writeOn(ctx, name, p, r) })
	}
	return nil
}

func (s *Stage) writeOn(ctx context.Context, name string, p *POP, r *rand.Rand) {
	pace := time.NewTicker(writeInterval)
	defer pace.Stop()
	for n := 0; ctx.Err() == nil; n++ {
		row := fmt.Sprintf("%s-%03d", name, r.IntN(1+n/2))
		if r.IntN(4) == 0 {
			row = fmt.Sprintf("both-%02d", r.IntN(10))
		}
		sqlite := r.IntN(12) == 0 // sqlite3 may be a process each time, so most writes go to the API
		if value := s.Recorder.NextValue(); r.IntN(6) > 0 {
			_ = s.Recorder.record(name, row, value, func() error { return writeRow(p, row, value, sqlite) }) // the recorder has the error
		} else {
			_ = s.Recorder.record(name, row, Absent, func() error { return deleteRow(p, row, sqlite) })
		}
		select {
		case <-ctx.Done():
		case <-pace.C:
		}
	}
}

func (s *Stage) waitWrites(args []string) error {
	n, err := strconv.ParseInt(args[0], 10, 64)
	if err != nil {
		return err
	}
	if s.writers == nil {
		return errors.New("nobody writes: writing comes first")
	}
	want := s.Recorder.acked.Load() + n
	return WaitFor(WaitTimeout, func() error {
		if got := s.Recorder.acked.Load(); got < want {
			return fmt.Errorf("%d writes are acknowledged, want %d", got, want)
		}
		return nil
	})
}

// scenarioRows returns the values of the scenario rows on a POP, by id.
func scenarioRows(p *POP) (map[string]int, error) {
	text, err := p.Query("SELECT id, weight FROM backends WHERE app='" + scenarioApp + "'")
	if err != nil {
		return nil, err
	}
	rows := map[string]int{}
	for line := range strings.Lines(text) {
		id, weight, _ := strings.Cut(strings.TrimSpace(line), "|")
		if rows[id], err = strconv.Atoi(weight); err != nil {
			return nil, fmt.Errorf("%s: %q: %w", p.Node, line, err)
		}
	}
	return rows, nil
}

func (s *Stage) checkNoLoss([]string) error {
	var all []error
	for _, p := range s.runningPOPs() {
		rows, err := scenarioRows(p)
		if err != nil {
			return err
		}
		for i, fault := range s.Recorder.Check(rows) {
			if i == 5 {
				all = append(all, errors.New("and more"))
				break
			}
			all = append(all, fmt.Errorf("%s: %s", p.Node, fault))
		}
	}
	return errors.Join(all...)
}

func (s *Stage) query(name, statement string) (string, error) {
	p, err := s.pop(name)
	if err != nil {
		return "", err
	}
	return p.Query(statement)
}

func (s *Stage) checkQuery(args []string) error {
	return s.eachPOP(args[:1], func(_ string, p *POP) error {
		got, err := p.Query(args[1])
		if got = strings.Join(strings.Fields(got), " "); err == nil && got != args[2] {
			err = fmt.Errorf("%q, want %q", got, args[2])
		}
		return err
	})
}

// checkBackendState checks the state of a backend on these POPs.
func (s *Stage) checkBackendState(args []string) error {
	return s.eachPOP(args[:1], func(_ string, p *POP) error {
		b, err := GetJSON[api.Backend](p, "backends/"+args[1])
		if err == nil && b.State != args[2] {
			err = fmt.Errorf("%s is %s", args[1], b.State)
		}
		return err
	})
}

func (s *Stage) checkWeight(args []string) error {
	return s.eachPOP(args[:1], func(_ string, p *POP) error {
		b, err := GetJSON[api.Backend](p, "backends/"+args[1])
		if err == nil && fmt.Sprint(b.Weight) != args[2] {
			err = fmt.Errorf("%s has the weight %d", args[1], b.Weight)
		}
		return err
	})
}

func (s *Stage) checkMember(args []string) error {
	p, err := s.pop(args[0])
	if err != nil {
		return err
	}
	other, err := s.pop(args[1])
	if err != nil {
		return err
	}
	return p.CheckMember(other.Node, args[2])
}
