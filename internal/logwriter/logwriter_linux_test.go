package logwriter

import (
	"bufio"
	"fmt"
	"os"
	"strings"
	"testing"

	"golang.org/x/sys/unix"
)

// eachKind runs a test with each way to write. The writer reports drops by the line "dropped N".
func eachKind(t *testing.T, test func(t *testing.T, w *Writer, reader *os.File)) {
	for _, kind := range []string{"pipe", "polled pipe", "socket"} {
		t.Run(kind, func(t *testing.T) {
			var fds [2]int
			var err error
			if kind == "socket" {
				fds, err = unix.Socketpair(unix.AF_UNIX, unix.SOCK_STREAM, 0)
			} else {
				err = unix.Pipe(fds[:])
			}
			if err != nil {
				t.Fatal(err)
			}
			reader, file := os.NewFile(uintptr(fds[0]), "reader"), os.NewFile(uintptr(fds[1]), "log")
			defer file.Close()
			defer reader.Close()
			var w *Writer
			w = New(file, func(dropped int) { fmt.Fprintln(w, "dropped", dropped) })
			if kind == "polled pipe" {
				w.direct = polled(fds[1])
			}
			test(t, w, reader)
		})
	}
}

func numbered(i int) string { return fmt.Sprintln(i, strings.Repeat("x", i%7*1500)) }

func TestLineHasLeftWhenWriteReturns(t *testing.T) {
	eachKind(t, func(t *testing.T, w *Writer, reader *os.File) {
		want := 0
		for i := range 7 {
			n, _ := fmt.Fprint(w, numbered(i))
			want += n
			if got, err := unix.IoctlGetInt(int(reader.Fd()), unix.TIOCINQ); got != want {
				t.Fatalf("the reader has %d bytes, want %d: %v", got, want, err)
			}
		}
	})
}

func TestStallKeepsWholeLinesInOrderAndCountsTheRest(t *testing.T) {
	eachKind(t, func(t *testing.T, w *Writer, reader *os.File) {
		const lines = 2000
		before, _ := Dropped()
		for i := range lines {
			fmt.Fprint(w, numbered(i))
		}
		after, _ := Dropped()
		dropped := int(after - before)
		if dropped == 0 || dropped > lines*6/10 {
			t.Fatalf("%d of %d lines were dropped", dropped, lines)
		}
		in, last := bufio.NewReader(reader), -1
		for range lines - dropped {
			line, _ := in.ReadString('\n')
			var i int
			if _, err := fmt.Sscan(line, &i); err != nil || i <= last || line != numbered(i) {
				t.Fatalf("after line %d come %d bytes: %.20q", last, len(line), line)
			}
			last = i
		}
		if line, _ := in.ReadString('\n'); line != fmt.Sprintln("dropped", dropped) {
			t.Errorf("%d lines were dropped, but the log says %.20q", dropped, line)
		}
	})
}

func TestLinesWithoutReaderAreCounted(t *testing.T) {
	eachKind(t, func(t *testing.T, w *Writer, reader *os.File) {
		reader.Close()
		before, _ := Dropped()
		fmt.Fprintln(w, "lost")
		for range 30 { // a busy machine may need more than the time of one call
			w.Flush()
		}
		if after, _ := Dropped(); after != before+1 {
			t.Errorf("%d lines were counted, want 1", after-before)
		}
	})
}
