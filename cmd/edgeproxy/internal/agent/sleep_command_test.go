package agent

import (
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

func TestCommandKeepsTheEndOfItsOutput(t *testing.T) {
	t.Setenv("EDGEPROXY_API_TOKEN", "secret")
	c := runCommand(`printf '%2000s' ''; echo "token=$EDGEPROXY_API_TOKEN." >&2; exit 3`, nil)
	<-c.done()
	eventually(t, "the output", func() bool { return strings.HasSuffix(c.lastOutput(), "token=.\n") })
	if c.err == nil || c.err.Error() != "exit status 3" || len(c.lastOutput()) != maxOutput {
		t.Errorf("the command ends with %v, and %d bytes are kept", c.err, len(c.lastOutput()))
	}
}

func TestKillEndsTheChildrenOfACommandThatHangs(t *testing.T) {
	pipe := filepath.Join(t.TempDir(), "pipe")
	c := runCommand("mkfifo "+pipe+"; sleep 600 >"+pipe+" & wait", newStopLock(pipe, "").take())
	eventually(t, "the pipe", func() bool { _, err := os.Stat(pipe); return err == nil })
	child, err := os.Open(pipe) // returns when the child has opened it
	if err != nil {
		t.Fatal(err)
	}
	defer child.Close()
	c.kill()
	<-c.done()
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		_, _ = io.Copy(io.Discard, child) // the child writes nothing, and closes the pipe when it ends
	}()
	select {
	case <-ended:
	case <-time.After(time.Minute):
		t.Error("the child still runs")
	}
}
