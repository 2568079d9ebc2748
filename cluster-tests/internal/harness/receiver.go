package harness

import (
	"encoding/json"
	"fmt"
	"net"
	"net/http"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
)

// ReceiverSecret is in the URL of each Receiver.
const ReceiverSecret = "made9up4secret"

// Receiver takes alerts of the format json, and heartbeats.
type Receiver struct {
	URL        string
	Refuses    atomic.Bool
	Heartbeats atomic.Int64

	mu   sync.Mutex
	told []string // such as "begins shop"
	text string
}

// ServeReceiver serves until the test ends.
func ServeReceiver(t testing.TB, ln net.Listener) *Receiver {
	r := &Receiver{URL: "http://" + ln.Addr().String() + "/" + ReceiverSecret}
	server := &http.Server{Handler: r}
	go server.Serve(ln)
	t.Cleanup(func() { server.Close() })
	return r
}

func (r *Receiver) ServeHTTP(w http.ResponseWriter, req *http.Request) {
	var m struct {
		Text   string
		Events []struct{ State, Subject string }
	}
	if req.Method == http.MethodGet {
		r.Heartbeats.Add(1)
		return
	}
	if r.Refuses.Load() || json.NewDecoder(req.Body).Decode(&m) != nil {
		http.Error(w, req.RequestURI, http.StatusNotFound)
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.text += m.Text + "\n"
	for _, e := range m.Events {
		if e.State != "test" {
			r.told = append(r.told, e.State+" "+e.Subject)
		}
	}
}

// Events returns all events so far.
func (r *Receiver) Events() []string {
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.Clone(r.told)
}

// Await waits for an event, and returns all events and texts so far.
func (r *Receiver) Await(t testing.TB, event string) (told []string, text string) {
	t.Helper()
	Eventually(t, 3*WaitTimeout, func() error {
		r.mu.Lock()
		defer r.mu.Unlock()
		if told, text = slices.Clone(r.told), r.text; !slices.Contains(told, event) {
			return fmt.Errorf("want %q, the receiver has:\n%s", event, text)
		}
		return nil
	})
	return told, text
}
