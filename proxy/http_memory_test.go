package proxy

import (
	"net/http"
	"sync"
	"testing"

	"github.com/edgeproxy/edgeproxy/internal/memtune"
)

func TestLongQueueGivesWayWhenMemoryIsShort(t *testing.T) {
	release := make(chan struct{})
	slow := webBackend(t, "a", func(http.ResponseWriter, *http.Request) { <-release })
	slow.hard = 1
	r := startSites(t, setup{BackendWait: patience,
		targets: []target{slow, webBackend(t, "b", saying("api")).of("api")}}, withRoutes(t, site("web"), "/api to=api"))
	plan := memtune.NoLimit
	plan.Waiting = 2
	r.server.LimitMemory(plan)
	var visitors sync.WaitGroup
	defer visitors.Wait()
	defer close(release)
	for range 3 {
		b := r.browser(t, "HTTP/1.1")
		visitors.Go(func() { b.get(t, "/").expect(t, 200, "") })
	}
	eventually(t, "two requests wait", func() bool { return r.server.Requests()["web"].Waiting == 2 })
	res, err := r.browser(t, "HTTP/1.1").open(t, "GET", "/", nil)
	if readAnswer(res, err).expect(t, 503, ""); err == nil && !res.Close {
		t.Error("the connection of the refused request stays open")
	}
	r.browser(t, "HTTP/1.1").get(t, "/api").expect(t, 200, "api")
}
