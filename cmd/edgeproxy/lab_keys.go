package main

import (
	"context"
	"strings"
	"time"

	"github.com/edgeproxy/edgeproxy/cmd/edgeproxy/internal/lab"
)

const keyHelp = `r rush on one limit  b backend answers 500  k backend dies  p POP cut off
m maintenance  w weight  d drain  j join  q quit`

// keyVerbs maps keys to the verbs of steps. If the fault of a step is there already, the lab ends it instead.
var keyVerbs = map[rune]string{'r': "rush", 'b': "break", 'k': "kill", 'p': "cut", 'w': "weight", 'd': "drain", 'm': "maintain", 'j': "join"}

// readKeys reads keys from the screen and sends them as steps, until q, Ctrl-C or the end of ctx. q
// closes steps, so that the lab ends in order. Ctrl-C calls stop, and so does q if steps is nil.
// end stops reading and waits for it.
func (l *labRun) readKeys(ctx context.Context, stop func(), steps chan<- lab.Step) (end func()) {
	ctx, cancel := context.WithCancel(ctx)
	done := make(chan struct{})
	go func() {
		defer close(done)
		switch quit := l.readSteps(ctx, steps); {
		case steps != nil && quit:
			close(steps) // an end in order, with all verdicts
		case ctx.Err() == nil:
			stop()
		}
	}()
	return func() {
		cancel()
		<-done
	}
}

// readSteps turns keys into steps until ctx or the lab is to end. It returns true for q, and false for
// Ctrl-C or if the terminal is gone.
func (l *labRun) readSteps(ctx context.Context, steps chan<- lab.Step) (quit bool) {
	for ctx.Err() == nil {
		pressed, gone := l.screen.readKeys(50 * time.Millisecond)
		switch {
		case gone || strings.Contains(pressed, ctrlC):
			return false
		case strings.ContainsAny(pressed, "qQ"):
			return true
		}
		for _, key := range pressed {
			if verb, ok := keyVerbs[key]; ok && steps != nil {
				select {
				case steps <- lab.Step{Verb: verb}:
				default: // the queue is full: drop the key
				}
			}
		}
	}
	return false
}
