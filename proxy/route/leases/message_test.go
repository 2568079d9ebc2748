package leases_test

import (
	"strings"
	"testing"

	"github.com/edgeproxy/edgeproxy/proxy/route/leases"
)

func TestInvalidMessagesAreRejected(t *testing.T) {
	for body, isValid := range map[string]bool{
		`{"life":1,"seq":2,"asks":{"db":{"term":1,"open":2,"need":3,"held":4,"limit":5,"later":true}}}`: true,
		`{"grants":{"db":{"term":1,"slots":16777216,"raise":1}}}`:                                       true,

		`[]`:                                                         false,
		`{"asks":{"db":{"limit":0}}}`:                                false,
		`{"asks":{"db":{"limit":16777217}}}`:                         false,
		`{"asks":{"db":{"limit":5,"held":-1}}}`:                      false,
		`{"asks":{"db":{"limit":5,"open":2,"held":1}}}`:              false,
		`{"asks":{"db":{"limit":5,"need":9223372036854775807}}}`:     false,
		`{"asks":{"db":{"limit":5,"ack":9223372036854775807}}}`:      false,
		`{"asks":{"` + strings.Repeat("x", 1025) + `":{"limit":5}}}`: false,
		`{"grants":{"db":{"slots":-1}}}`:                             false,
		`{"grants":{"db":{"slots":1,"keep":-1}}}`:                    false,
	} {
		if _, err := leases.Decode([]byte(body)); (err == nil) != isValid {
			t.Errorf("%.80s: %v", body, err)
		}
	}
}
