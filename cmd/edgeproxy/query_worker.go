package main

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"os/exec"
	"os/signal"
	"runtime"
	"strconv"
	"syscall"
	"time"

	"github.com/edgeproxy/edgeproxy/node"
	"github.com/spf13/cobra"
	"golang.org/x/sys/unix"
)

const (
	workerCommand = "run-query"
	// workerMemory is the number of bytes that the process may allocate after its start.
	workerMemory = 256 << 20
	// workerTimeout is the time after which the process ends itself, if the POP has not ended it.
	workerTimeout = 20 * time.Second
	// workerCPU is the CPU time in seconds after which the kernel ends the process.
	workerCPU = 5
	// workerNice is the nice value of the process: clients of the POP come first.
	workerNice = 5
)

// queryCommand returns the command that runs a query in a process of its own. It starts the binary of this
// process, even if another one is at its path now. The process inherits only the variables that it needs.
func queryCommand(ctx context.Context) *exec.Cmd {
	path := "/proc/self/exe"
	if runtime.GOOS != "linux" {
		path, _ = os.Executable() // if that fails, starting the process reports the error
	}
	cmd := exec.CommandContext(ctx, path, workerCommand)
	cmd.Env = []string{"GOMAXPROCS=1"}
	for _, name := range []string{"GOCOVERDIR", "GORACE"} {
		if v := os.Getenv(name); v != "" {
			cmd.Env = append(cmd.Env, name+"="+v)
		}
	}
	return cmd
}

func newQueryWorker(c *cli) *cobra.Command {
	return &cobra.Command{
		Use:    workerCommand,
		Hidden: true,
		Short:  "Internal: run one SQL query in a separate process",
		Long: `Internal command; use "edgeproxy query" instead. A POP starts it to run one
query in a separate process, with its own memory and time limits. It reads
{"db":"routing.db","sql":"SELECT 1"} from stdin, which must stay open, and
writes the result to stdout.`,
		Example: `  edgeproxy run-query`,
		Args:    checkArgs(),
		RunE: func(cmd *cobra.Command, _ []string) error {
			time.AfterFunc(workerTimeout, func() { os.Exit(1) })
			if err := limitResources(); err != nil {
				return err
			}
			in := bufio.NewReader(cmd.InOrStdin())
			line, err := in.ReadBytes('\n')
			var request node.QueryRequest
			if err == nil {
				err = json.Unmarshal(line, &request)
			}
			if err != nil {
				return fmt.Errorf("cannot read the query: %w", err)
			}
			go func() { // the POP closes stdin when it no longer waits for the answer
				_, _ = io.Copy(io.Discard, in)
				os.Exit(1)
			}()
			return c.printJSONLine(node.RunQuery(cmd.Context(), request))
		},
	}
}

// limitResources limits the memory and CPU time of this process, and keeps it from writing files. The
// kernel runs it after the POP, and ends it before the POP if memory runs out.
func limitResources() error {
	lowerPriority()
	_ = os.WriteFile("/proc/self/oom_score_adj", []byte("1000"), 0) // Linux only
	signal.Ignore(syscall.SIGXFSZ)
	limits := map[int]uint64{unix.RLIMIT_FSIZE: 0, unix.RLIMIT_CORE: 0, unix.RLIMIT_CPU: workerCPU}
	if now := dataSize(); now > 0 {
		limits[unix.RLIMIT_DATA] = now + workerMemory
	}
	for what, most := range limits {
		var l unix.Rlimit
		if err := unix.Getrlimit(what, &l); err != nil {
			return fmt.Errorf("cannot set the resource limits of the query process: %w", err)
		}
		most = min(most, l.Max)
		if err := unix.Setrlimit(what, &unix.Rlimit{Cur: most, Max: most}); err != nil {
			return fmt.Errorf("cannot set the resource limits of the query process: %w", err)
		}
	}
	return nil
}

// lowerPriority lowers the priority of all threads: on Linux each thread has its own, and a new
// thread gets that of the thread which creates it.
func lowerPriority() {
	_ = unix.Setpriority(unix.PRIO_PROCESS, 0, workerNice)
	threads, _ := os.ReadDir("/proc/self/task") // none but on Linux
	for _, thread := range threads {
		if id, err := strconv.Atoi(thread.Name()); err == nil {
			_ = unix.Setpriority(unix.PRIO_PROCESS, id, workerNice)
		}
	}
}

// dataSize returns the bytes of this process that count for RLIMIT_DATA, or 0 if the system does not tell.
func dataSize() uint64 {
	status, err := os.ReadFile("/proc/self/status")
	if err != nil {
		return 0
	}
	for line := range bytes.Lines(status) {
		if fields := bytes.Fields(line); len(fields) > 1 && string(fields[0]) == "VmData:" {
			kb, _ := strconv.ParseUint(string(fields[1]), 10, 64)
			return kb << 10
		}
	}
	return 0
}
