package admin

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os/exec"
	"syscall"
	"time"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/crdt/sqlite"
	"github.com/rs/zerolog"
)

// This file runs SQL queries on a routing database that is in use. Each query gets a process of its
// own, because the memory of a sort and the duration of a single step can be limited for a process, but not
// for SQLite. The process shares no lock with the POP and ends with it.
//
//	answer, err := admin.RunQuery(ctx, command, admin.QueryRequest{DB: path, SQL: "SELECT …"}, log) // in the POP
//	reply := admin.AnswerQuery(ctx, request)                                                        // in the process

const (
	// timeout is the time after which the process of a query is killed. It includes
	// the start of the process on a busy machine. A query that computes is killed earlier,
	// because its CPU time is limited.
	timeout = sqlite.QueryTime + 10*time.Second
	// maxAnswer is the maximum size of the reply that is read. It is larger than a
	// full answer in JSON.
	maxAnswer = 8 << 20
)

// QueryRequest is the stdin of the process that runs a query. The stdin stays open until the POP no longer
// wants the answer. The process writes a QueryReply to its stdout.
type QueryRequest struct {
	DB  string `json:"db"`
	SQL string `json:"sql"`
}

// QueryReply has exactly one of its fields set.
type QueryReply struct {
	Answer      *api.QueryAnswer `json:"answer,omitempty"`
	Error       *api.QueryError  `json:"error,omitempty"`
	Unavailable string           `json:"unavailable,omitempty"` // why the database is not available
}

// RunQuery runs a query in the process that command starts. command is nil if this program has no such process.
// The errors are for clients of the API.
func RunQuery(ctx context.Context, command func(context.Context) *exec.Cmd, request QueryRequest, log zerolog.Logger) (api.QueryAnswer, error) {
	if command == nil {
		return api.QueryAnswer{}, api.Unavailable("this POP cannot run queries, because it runs inside another program (a test lab)")
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	reply, err := runCommand(command(ctx), request)
	switch {
	case err == nil && reply.Answer != nil:
		return *reply.Answer, nil
	case err == nil && reply.Error != nil:
		return api.QueryAnswer{}, reply.Error
	case err == nil && reply.Unavailable != "":
		return api.QueryAnswer{}, api.Unavailable(reply.Unavailable)
	case errors.Is(ctx.Err(), context.DeadlineExceeded):
		return api.QueryAnswer{}, &api.QueryError{Code: http.StatusUnprocessableEntity, Message: fmt.Sprintf("the query took too long: the limit is %s", sqlite.QueryTime)}
	case ctx.Err() != nil:
		return api.QueryAnswer{}, ctx.Err()
	}
	if ended, ok := errors.AsType[*exec.ExitError](err); ok && wasKilled(ended) {
		return api.QueryAnswer{}, &api.QueryError{Code: http.StatusUnprocessableEntity, Message: "the query took too long or the machine ran out of memory, so the query was killed: select less data"}
	} else if ok {
		log.Warn().Str("err", ended.String()).Str("text", firstLine(ended.Stderr)).Msg("query exceeded its memory limit")
		return api.QueryAnswer{}, &api.QueryError{Code: http.StatusRequestEntityTooLarge, Message: "the query exceeded its memory limit: select less data, or use sqlite3 on a backup"}
	}
	return api.QueryAnswer{}, api.Unavailable(fmt.Sprintf("cannot run the query in a separate process: %v", err))
}

// wasKilled reports whether a process was killed by SIGKILL, which happens when it has used up
// its CPU time.
func wasKilled(ended *exec.ExitError) bool {
	status, ok := ended.Sys().(syscall.WaitStatus)
	return ok && status.Signaled() && status.Signal() == syscall.SIGKILL
}

// runCommand runs the command and waits for it. The command's stdin stays open until then, so
// that it ends if this process does.
func runCommand(cmd *exec.Cmd, request QueryRequest) (reply QueryReply, err error) {
	body, err := json.Marshal(request)
	if err != nil {
		return reply, err
	}
	in, err := cmd.StdinPipe()
	if err != nil {
		return reply, err
	}
	defer in.Close()
	out, err := cmd.StdoutPipe()
	if err != nil {
		return reply, err
	}
	stderr := &stderrHead{}
	cmd.Stderr = stderr
	if err := cmd.Start(); err != nil {
		return reply, err
	}
	_, writeErr := in.Write(append(body, '\n'))
	text, readErr := io.ReadAll(io.LimitReader(out, maxAnswer))
	if readErr != nil || len(text) == maxAnswer {
		_ = cmd.Process.Kill() // otherwise it would wait for a reader
	}
	err = cmd.Wait()
	if ended, ok := errors.AsType[*exec.ExitError](err); ok {
		ended.Stderr = stderr.Bytes()
	}
	if err := errors.Join(err, writeErr, readErr); err != nil {
		return reply, err
	}
	return reply, json.Unmarshal(text, &reply)
}

// stderrHead keeps the beginning of a process's stderr. If a Go program is out of memory,
// the reason is there.
type stderrHead struct{ bytes.Buffer }

func (t *stderrHead) Write(p []byte) (int, error) {
	if room := 4096 - t.Len(); room > 0 {
		t.Buffer.Write(p[:min(room, len(p))])
	}
	return len(p), nil
}

func firstLine(text []byte) string {
	line, _, _ := bytes.Cut(bytes.TrimSpace(text), []byte("\n"))
	return string(line)
}
