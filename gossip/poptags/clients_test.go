package poptags

import (
	"strings"
	"testing"
)

func TestClientSettingsGiveWayInFullTags(t *testing.T) {
	roomy, full := map[string]string{}, map[string]string{Version: strings.Repeat("x", MaxSize-20)}
	AddClientSettings(roomy, map[string]string{"deny_clients": "a"})
	AddClientSettings(full, map[string]string{"deny_clients": "b"})
	if roomy[Clients] == "" || Size(full) > MaxSize || DifferentClientSettings(roomy, full) != nil {
		t.Errorf("the hashes are %q with room and %q without", roomy[Clients], full[Clients])
	}
}
