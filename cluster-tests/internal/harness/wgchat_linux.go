package harness

import (
	"context"
	"fmt"
	"sync"
	"testing"
	"time"
)

// EchoTraffic sends one line after the other on many connections, and checks that each
// comes back.
type EchoTraffic struct {
	end context.CancelFunc
	all sync.WaitGroup

	mu      sync.Mutex
	results []echoResult
}

type echoResult struct {
	backend string
	lines   int           // that came back
	longest time.Duration // time that a line took
	err     error         // error that ended it
}

// StartEchoTraffic starts the traffic, which runs until Stop is called or the test ends.
func StartEchoTraffic(t testing.TB, visits []*ClientConn) *EchoTraffic {
	ctx, end := context.WithCancel(context.Background())
	c := &EchoTraffic{end: end, results: make([]echoResult, len(visits))}
	for i, v := range visits {
		c.results[i].backend = v.Backend
		c.all.Go(func() {
			for n := 0; WaitUntil(ctx, time.Now().Add(500*time.Millisecond)); n++ {
				began := time.Now()
				err := v.Echo(fmt.Sprintf("line %d of connection %d", n, i))
				c.record(i, time.Since(began), err)
				if err != nil {
					return
				}
			}
		})
	}
	t.Cleanup(func() {
		c.Stop()
		CloseAll(visits)
	})
	return c
}

func (c *EchoTraffic) record(i int, took time.Duration, err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	talk := &c.results[i]
	talk.longest = max(talk.longest, took)
	if talk.err = err; err == nil {
		talk.lines++
	}
}

// Stop ends the traffic after the lines that are on their way have come back.
func (c *EchoTraffic) Stop() {
	c.end()
	c.all.Wait()
}

// WaitForEchoes waits until each connection has carried two more lines, so that the
// second one was sent after the call.
func (c *EchoTraffic) WaitForEchoes(within time.Duration) error {
	c.mu.Lock()
	marks := make([]int, len(c.results))
	for i, talk := range c.results {
		marks[i] = talk.lines
	}
	c.mu.Unlock()
	return WaitFor(within, func() error {
		c.mu.Lock()
		defer c.mu.Unlock()
		behind := 0
		for i, talk := range c.results {
			if talk.err != nil {
				return fmt.Errorf("connection %d to %s broke after %d lines: %w", i, talk.backend, talk.lines, talk.err)
			}
			if talk.lines < marks[i]+2 {
				behind++
			}
		}
		if behind > 0 {
			return fmt.Errorf("%d of %d connections carry nothing", behind, len(c.results))
		}
		return nil
	})
}

func (c *EchoTraffic) Backends() map[string]int {
	c.mu.Lock()
	defer c.mu.Unlock()
	on := map[string]int{}
	for _, talk := range c.results {
		on[talk.backend]++
	}
	return on
}

func (c *EchoTraffic) String() string {
	c.mu.Lock()
	defer c.mu.Unlock()
	lines, longest := 0, []time.Duration(nil)
	for _, talk := range c.results {
		lines += talk.lines
		longest = append(longest, talk.longest)
	}
	return fmt.Sprintf("%d lines on %d connections; the longest wait of each: %s", lines, len(c.results), Quantiles(longest))
}
