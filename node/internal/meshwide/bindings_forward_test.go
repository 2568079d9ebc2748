package meshwide_test

import (
	"os"
	"testing"
	"testing/synctest"
	"time"

	"github.com/edgeproxy/edgeproxy/node/internal/meshwide"
	"github.com/edgeproxy/edgeproxy/proxy/route"
	"github.com/edgeproxy/edgeproxy/proxy/route/affinity"
)

func TestForwardingStopsSoonIfNoProcessReads(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		bindings := affinity.NewAddresses(time.Hour, 0)
		p := &process{world: &world{}, name: "eu1", router: route.NewRouter(bindings)}
		p.loadRows()
		for hash := range uint64(10_000) {
			bindings.Keys().Bind(affinity.Key{Service: "web", Hash: hash + 1}, "", "eu-0", time.Now())
		}
		began := time.Now()
		stop := meshwide.ForwardKeys(bindings.Keys(), func([]byte) error {
			time.Sleep(250 * time.Millisecond)
			return os.ErrDeadlineExceeded
		})
		stop()
		if took := time.Since(began); took == 0 || took > 10*time.Second {
			t.Errorf("stop takes %s", took)
		}
	})
}
