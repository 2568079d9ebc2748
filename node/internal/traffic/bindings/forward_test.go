package bindings_test

import (
	"os"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/internal/affinitykey"
	"github.com/edgeproxy/edgeproxy/internal/testaids/virtualtime"
	"github.com/edgeproxy/edgeproxy/node/internal/traffic/bindings"
	"github.com/edgeproxy/edgeproxy/proxy/route"
)

func TestForwardingStopsSoonIfNoProcessReads(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		affinity := route.NewAffinity(time.Hour, 0)
		p := &process{world: &world{}, name: "eu1", router: route.NewRouter(affinity)}
		p.loadRows()
		for hash := range uint64(10_000) {
			affinity.Keys().Bind(affinitykey.Key{Service: "web", Hash: hash + 1}, "", "eu-0", time.Now())
		}
		began := time.Now()
		stop := bindings.ForwardKeys(affinity.Keys(), func([]byte) error {
			time.Sleep(250 * time.Millisecond)
			return os.ErrDeadlineExceeded
		})
		stop()
		if took := time.Since(began); took == 0 || took > 10*time.Second {
			t.Errorf("stop takes %s", took)
		}
	})
}
