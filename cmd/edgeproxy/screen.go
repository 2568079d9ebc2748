package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"
	"time"

	"golang.org/x/sys/unix"
	"golang.org/x/term"
)

// screen is a terminal in full-screen mode. After close it shows what it showed before.
type screen struct {
	out      *os.File
	keys     *os.File    // nil if the input is no terminal
	state    *term.State // of keys, before raw mode
	lastSize [2]int      // size at the last draw
}

// Escape sequences: xterm's alternate screen, DEC's cursor, ECMA-48.
const (
	enterScreen = "\x1b[?1049h\x1b[?25l"
	leaveScreen = "\x1b[?25h\x1b[?1049l"
	cursorHome  = "\x1b[H"
	eraseLine   = "\x1b[K"
	eraseBelow  = "\x1b[J"
)

// openScreen switches the terminal to full-screen mode. Keys are read from in if that is a terminal
// too. The caller must call close.
func openScreen(in any, out *os.File) (*screen, error) {
	s := &screen{out: out}
	if keys, is := in.(*os.File); is && term.IsTerminal(int(keys.Fd())) {
		var err error
		if s.state, err = term.MakeRaw(int(keys.Fd())); err != nil {
			return nil, fmt.Errorf("cannot switch the terminal to raw mode: %w", err)
		}
		s.keys = keys
	}
	if _, err := io.WriteString(out, enterScreen); err != nil {
		return nil, errors.Join(err, s.close())
	}
	return s, nil
}

// close restores the terminal.
func (s *screen) close() error {
	_, err := io.WriteString(s.out, leaveScreen)
	if s.state != nil {
		err = errors.Join(err, term.Restore(int(s.keys.Fd()), s.state))
	}
	return err
}

// size returns the size of the terminal in characters, or 80 x 24 if it is unknown.
func (s *screen) size() (width, height int) {
	width, height, err := term.GetSize(int(s.out.Fd()))
	if err != nil || width <= 0 || height <= 0 {
		return 80, 24
	}
	return width, height
}

// draw replaces the content of the screen, without flicker. Lines that do not fit are left out.
func (s *screen) draw(lines []string) error {
	width, height := s.size()
	s.lastSize = [2]int{width, height}
	var b strings.Builder
	b.WriteString(cursorHome)
	for i, line := range lines[:min(len(lines), height)] {
		if i > 0 {
			b.WriteString("\r\n") // raw: a line feed alone only goes down
		}
		b.WriteString(strings.TrimSuffix(line, "\n") + eraseLine)
	}
	b.WriteString(eraseBelow)
	_, err := io.WriteString(s.out, b.String())
	return err
}

// wait waits for d, or until the size of the terminal changes. It reports whether the program is to
// end, because of ctx, q or Ctrl-C.
func (s *screen) wait(ctx context.Context, d time.Duration) (quit bool) {
	const between = 50 * time.Millisecond
	for end := time.Now().Add(d); ; {
		left := time.Until(end)
		if width, height := s.size(); left <= 0 || s.lastSize != [2]int{width, height} {
			return ctx.Err() != nil
		}
		if s.quitPressed(min(left, between)) || ctx.Err() != nil {
			return true
		}
	}
}

// ctrlC is what the terminal sends for Ctrl-C in raw mode, where it causes no signal.
const ctrlC = "\x03"

// quitPressed waits up to d for a key, and reports whether it ends the program.
func (s *screen) quitPressed(d time.Duration) bool {
	keys, gone := s.readKeys(d)
	return gone || strings.ContainsAny(keys, "qQ"+ctrlC)
}

// readKeys waits up to d for keys and returns them. gone is true if the terminal is gone.
func (s *screen) readKeys(d time.Duration) (keys string, gone bool) {
	if s.keys == nil {
		time.Sleep(d)
		return "", false
	}
	fds := []unix.PollFd{{Fd: int32(s.keys.Fd()), Events: unix.POLLIN}}
	if n, err := unix.Poll(fds, int(max(d.Milliseconds(), 1))); n == 0 || err != nil {
		return "", false // also if a signal interrupts the wait: it ends ctx
	}
	b := make([]byte, 64)
	n, err := s.keys.Read(b)
	return string(b[:n]), err != nil
}
