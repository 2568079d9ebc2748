// Package sample has a comment at each line that command denselines must count.
package sample

import (
	"cmp"
	"errors"
	"fmt"
)

type state struct {
	n    int
	isOn bool
	err  error
}

func write() error       { return nil }
func read() (int, error) { return 0, nil }

func writes(s *state, m map[int]int, v any) (err error) {
	var ok bool
	if s.n = 1; s.isOn { // dense
	} else if s.n++; s.n > 2 { // dense
	}
	if s.n -= 1; err != nil { // dense
	}
	if s.isOn = s.n > 0; s.isOn { // dense
	}
	if s.err = write(); err != nil { // dense
	}
	if s.n, err = 1, write(); err != nil { // dense
	}
	switch s.n = 2; s.n { // dense
	}
	switch s.n = 3; v.(type) { // dense
	}

	if n := s.n; n > 0 {
	}
	if s.n, err = read(); err != nil {
	}
	if s.err = write(); s.err != nil {
	}
	if s.n, ok = m[1]; !ok {
	}
	switch n := s.n; n {
	}
	return err
}

func chains(s *state, step func() error, err error) {
	_ = cmp.Or(err, write())       // dense
	_ = cmp.Or(write(), err)       // dense
	_ = cmp.Or[error](err, step()) // dense

	_ = cmp.Or(err, s.err)
	_ = cmp.Or(err, errors.New("none"), fmt.Errorf("%d", s.n), error(nil))
	_ = cmp.Or(s.n, len("default"))
}
