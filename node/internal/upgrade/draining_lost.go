package upgrade

import (
	"encoding/json"
	"errors"
	"net"
	"slices"
	"strconv"
	"strings"
	"time"
)

// Lost has the connections that must end: by backend, the apps that their clients asked for. "" stands for all
// apps, and the list may end with Drained or the result of Except. Its JSON passes between processes of different versions.
type Lost map[string][]string

// exceptPrefix begins the result of Except, and no name of an app.
const exceptPrefix = "\nexcept "

// Drained is an entry of Lost that lets HTTP requests finish.
const Drained = "\ndrained"

// IsDrained reports whether a backend has the entry Drained.
func (l Lost) IsDrained(backend string) bool { return slices.Contains(l[backend], Drained) }

// Except returns an entry of Lost that stands for all connections to other servers than this one.
func Except(server uint64) string { return exceptPrefix + strconv.FormatUint(server, 10) }

// Has reports whether the connections of an app's clients to a backend must end. server is that of
// proxy.Connection.
func (l Lost) Has(app, backend string, server uint64) bool {
	return slices.ContainsFunc(l[backend], func(entry string) bool {
		if text, ok := strings.CutPrefix(entry, exceptPrefix); ok {
			current, err := strconv.ParseUint(text, 10, 64)
			return err == nil && server != 0 && server != current
		}
		return entry == "" || entry == app
	})
}

// SetLost sets the connections that the older processes must end. They check no backends themselves, so each of
// their reports is answered with the part that concerns them.
func (p *DrainingProcesses) SetLost(lost Lost) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.lost = lost
}

// answer answers a report.
func (p *DrainingProcesses) answer(conn net.Conn, m message) {
	part := Lost{}
	p.mu.Lock()
	for id := range m.Counts {
		if apps := p.lost[id]; apps != nil {
			part[id] = apps
		}
	}
	p.mu.Unlock()
	if len(part) > 0 {
		sendAnswer(conn, part)
	}
}

// sendAnswer ignores errors, because the next message is answered too.
func sendAnswer(conn net.Conn, answer Lost) {
	body, _ := json.Marshal(answer) // cannot fail: strings only
	_ = conn.SetWriteDeadline(time.Now().Add(reportInterval / 10))
	_, _ = conn.Write(body)
}

// ReadLost calls end for each answer to a DrainingReporter on conn, until conn is closed.
func ReadLost(conn net.Conn, end func(Lost)) {
	buf := make([]byte, 128<<10)
	for {
		var lost Lost
		n, err := conn.Read(buf)
		if errors.Is(err, net.ErrClosed) {
			return
		} else if err != nil { // no process has the other end at the moment
			<-time.After(reportInterval)
		} else if json.Unmarshal(buf[:n], &lost) == nil {
			end(lost)
		}
	}
}
