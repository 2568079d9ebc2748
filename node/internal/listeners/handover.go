package listeners

import (
	"errors"
	"net"
	"os"

	"github.com/edgeproxy/edgeproxy/proxy"
)

// Freeze stops opening and closing listeners until Unfreeze. It returns copies of the
// sockets by address, for the successor.
func (l *Listeners) Freeze() (map[string][]*os.File, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.frozen = true
	files := map[string][]*os.File{}
	for addr, entry := range l.open {
		sockets, err := l.server.Files(entry.ln)
		if errors.Is(err, proxy.ErrNotServed) {
			continue // just opened: the successor opens it itself
		}
		if files[addr] = sockets; err != nil {
			return files, err
		}
	}
	return files, nil
}

// Sockets returns the open listeners.
func (l *Listeners) Sockets() (lns []*net.TCPListener) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, entry := range l.open {
		lns = append(lns, entry.ln)
	}
	return lns
}

// Unfreeze makes the listeners follow the rows again.
func (l *Listeners) Unfreeze() {
	l.mu.Lock()
	l.frozen = false
	l.mu.Unlock()
	l.Signal()
}
