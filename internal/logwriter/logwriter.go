// Package logwriter writes the log of a process without waiting for its reader.
//
//	w := logwriter.New(os.Stderr, onResume)
//	defer w.Flush()
//
// While the reader keeps up, a line has left the process when Write returns, so a crash loses nothing. Otherwise
// lines wait in a queue. If that is full, they are dropped and counted.
//
// A regular file has no reader to wait for, but a write to it blocks while its disk hangs.
package logwriter

import (
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

const (
	maxQueued    = 4 << 20 // bytes
	flushTimeout = 2 * time.Second
)

// The drops are counted for the whole process, because it has one log.
var droppedLines, lastDropMilli atomic.Int64

// Dropped returns the number of lines that this process could not write, and the time of the last one.
func Dropped() (lines int64, last time.Time) {
	return droppedLines.Load(), time.UnixMilli(lastDropMilli.Load())
}

func countDrop() {
	droppedLines.Add(1)
	lastDropMilli.Store(time.Now().UnixMilli())
}

// Writer writes lines to a file, in order. It is safe for concurrent use.
type Writer struct {
	file     *os.File
	onResume func(dropped int)

	mu      sync.Mutex
	direct  nonblocking
	queue   [][]byte
	queued  int           // bytes in queue
	dropped int           // lines that did not fit, since the last call of onResume
	drained chan struct{} // closed when drain ends; nil if it does not run
}

// New returns a writer to file, for the life of the process. onResume is called when the reader has caught up after
// lines were dropped. It may call Write.
func New(file *os.File, onResume func(dropped int)) *Writer {
	return &Writer{file: file, onResume: onResume, direct: openNonblocking(file)}
}

// Write writes, queues or drops one line. It never fails.
func (w *Writer) Write(line []byte) (int, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.drained != nil {
		w.enqueueLocked(line)
	} else if n := w.direct.write(line); n < len(line) {
		w.enqueueLocked(line[n:])
		w.drained = make(chan struct{})
		go w.drain()
	}
	return len(line), nil
}

func (w *Writer) enqueueLocked(line []byte) {
	if w.queued >= maxQueued {
		w.dropped++
		countDrop()
		return
	}
	w.queue = append(w.queue, slices.Clone(line))
	w.queued += len(line)
}

// drain empties the queue. It writes each line by itself, because in an upgrade two processes share the file.
func (w *Writer) drain() {
	for {
		switch line, dropped := w.next(); {
		case line != nil:
			if _, err := w.file.Write(line); err != nil {
				countDrop()
			}
		case dropped > 0:
			w.onResume(dropped)
		default:
			return
		}
	}
}

// next removes a line from the queue, or else returns the drops to report. With neither, writes become direct again.
func (w *Writer) next() (line []byte, dropped int) {
	w.mu.Lock()
	defer w.mu.Unlock()
	switch {
	case len(w.queue) > 0:
		line, w.queue[0] = w.queue[0], nil
		w.queue = w.queue[1:]
		w.queued -= len(line)
	case w.dropped > 0:
		dropped, w.dropped = w.dropped, 0
	default:
		close(w.drained)
		w.queue, w.drained = nil, nil
	}
	return line, dropped
}

// Flush waits until the queue is empty, but at most for 2 s. Call it before the process exits.
func (w *Writer) Flush() {
	w.mu.Lock()
	drained := w.drained
	w.mu.Unlock()
	if drained == nil {
		return
	}
	select {
	case <-drained:
	case <-time.After(flushTimeout):
	}
}
