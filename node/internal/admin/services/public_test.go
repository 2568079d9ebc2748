package services

import (
	"testing"

	"github.com/edgeproxy/edgeproxy/mesh"
)

func TestPublicRowHidesWhatACheckSends(t *testing.T) {
	check, _ := mesh.ParseCheck("tcp send=sesame expect=OK")
	if got := PublicRow(&mesh.Service{Check: &check}).HealthCheck; got != "tcp send=(hidden) expect=OK" {
		t.Error(got)
	}
}
