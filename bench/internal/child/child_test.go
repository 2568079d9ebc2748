//go:build linux && slow

package child

import (
	"context"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

// TestMain is a helper that repeats each text, and does not answer "wait".
func TestMain(m *testing.M) {
	if Role() == "" {
		os.Exit(m.Run())
	}
	err := AnswerEach(func(text string) string {
		if text == "wait" {
			<-time.After(time.Hour)
		}
		return text + text
	})
	if err != nil {
		panic(err)
	}
}

// TestHelper: a helper answers until it is stopped, and is killed if it does not answer in time.
func TestHelper(t *testing.T) {
	h, err := StartHelper("echo", filepath.Join(t.TempDir(), "log"), nil)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = h.Stop() }()
	var answer string
	if err := h.Ask(t.Context(), time.Minute, "ab", &answer); err != nil || answer != "abab" {
		t.Errorf("%q, %v", answer, err)
	}
	if h.Ended() {
		t.Error("the helper has ended after an answer")
	}
	if err := h.Ask(t.Context(), 50*time.Millisecond, "wait", &answer); err == nil || !strings.Contains(err.Error(), "no answer within 50ms") {
		t.Errorf("no answer: %v", err)
	}
	<-h.Done()
}

// TestStop: Stop ends a process, and returns the output of one that has ended by itself.
func TestStop(t *testing.T) {
	log := filepath.Join(t.TempDir(), "log")
	p, err := Start("sleeper", exec.Command("sh", "-c", "echo ready; exec sleep 60"), log)
	if err != nil {
		t.Fatal(err)
	}
	for !strings.Contains(p.Output(), "ready") {
		<-time.After(time.Millisecond)
	}
	if err := p.Stop(); err != nil || !p.Ended() {
		t.Errorf("stopped: %v, ended %t", err, p.Ended())
	}

	if p, err = Start("failing", exec.Command("sh", "-c", "echo no disk; exit 3"), log); err != nil {
		t.Fatal(err)
	}
	<-p.Done()
	var exit *exec.ExitError
	if err := p.Stop(); !errors.As(err, &exit) || exit.ExitCode() != 3 || !strings.Contains(err.Error(), "no disk") {
		t.Errorf("ended by itself: %v", err)
	}
}

// TestInterrupted: a question ends with its context.
func TestInterrupted(t *testing.T) {
	h, err := StartHelper("echo", filepath.Join(t.TempDir(), "log"), nil)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = h.Stop() }()
	ctx, cancel := context.WithCancel(t.Context())
	time.AfterFunc(50*time.Millisecond, cancel)
	var answer string
	if err := h.Ask(ctx, time.Minute, "wait", &answer); !errors.Is(err, context.Canceled) {
		t.Errorf("%v", err)
	}
}
