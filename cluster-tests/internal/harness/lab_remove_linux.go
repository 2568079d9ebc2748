package harness

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/signal"
	"path/filepath"
	"sync"
	"syscall"
	"testing"
	"time"
)

// removalMu is locked while the lab is removed, so that no command creates anything meanwhile.
var removalMu sync.RWMutex

// composeCtx is the context of compose commands. It ends if a signal or the time limit ends the tests early.
var composeCtx, stopCompose = context.WithCancel(context.Background())

// limitMargin is the time between the removal of the lab and the time limit of
// go test, which ends the process at once.
const limitMargin = 2 * time.Minute

// remove removes everything that the lab has made: containers, networks, volumes and the image.
func (l *Lab) remove() error {
	removalMu.Lock()
	defer removalMu.Unlock()
	return l.removeLocked()
}

func (l *Lab) removeLocked() error {
	var err error
	for range 3 { // the engine may still make what a killed command has asked for
		_, err = runRemoval(l.command("--profile", "overlay", "down", "-v", "--remove-orphans", "-t", "0")...)
		left, listErr := runRemoval("docker", "ps", "-a", "-q", "--filter", "label=com.docker.compose.project="+labProject)
		if err = errors.Join(err, listErr); err == nil && left == "" {
			break
		}
	}
	image, imageErr := runRemoval("docker", "images", "-q", labImage)
	if image != "" {
		_, imageErr = runRemoval("docker", "rmi", labImage)
	}
	return errors.Join(err, imageErr)
}

func runRemoval(args ...string) (string, error) {
	return execute(context.Background(), 3*time.Minute, "", args...)
}

// removeAtEnd removes the lab when the test ends, or earlier if a signal or the time limit ends the process.
func (l *Lab) removeAtEnd(t *testing.T) {
	signals := make(chan os.Signal, 1)
	signal.Notify(signals, syscall.SIGINT, syscall.SIGTERM, syscall.SIGHUP)
	var limit <-chan time.Time
	if at, ok := t.Deadline(); ok {
		limit = time.After(time.Until(at) - limitMargin)
	}
	done := make(chan struct{})
	t.Cleanup(func() {
		if err := l.remove(); err != nil {
			t.Error(err)
		}
		signal.Stop(signals)
		close(done)
	})
	go func() {
		select {
		case <-done:
			return
		case s := <-signals:
			fmt.Fprintf(os.Stderr, "\n%s: removing the lab\n", s)
		case <-limit:
			fmt.Fprintln(os.Stderr, "the time limit of go test is near: removing the lab")
		}
		stopCompose()
		removalMu.Lock() // and never unlocked, because the tests go on until the process ends
		if err := l.removeLocked(); err != nil {
			fmt.Fprintln(os.Stderr, err)
		}
		_ = os.RemoveAll(filepath.Dir(Binary))
		os.Exit(1)
	}()
}
