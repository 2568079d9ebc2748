package clientrules

import (
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/proxy"
	"github.com/edgeproxy/edgeproxy/proxy/route"
)

// TestStop: no timer is left if a rule ends at the moment of Stop.
func TestStop(t *testing.T) {
	router := route.NewRouter(route.NewAffinity(0, 0))
	router.Update(&mesh.Snapshot{ClientRules: []mesh.ClientRule{{ID: "a", Until: time.Now().Add(time.Hour)}}}, time.Now())
	r := New(Config{Now: time.Now}, router, &proxy.Server{})
	if r.timer == nil {
		t.Fatal("no timer waits for the end of the rule")
	}
	r.Stop()
	r.apply() // as the timer does
	if r.timer != nil {
		t.Error("a timer is left after Stop")
	}
}
