package main

import (
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/edgeproxy/edgeproxy/api"
)

func TestExpelRefusesIfATooOldPOPWouldStay(t *testing.T) {
	member := func(name, status, role, number string) api.Member {
		return api.Member{Name: name, Status: status, Tags: map[string]string{"role": role, "l": number}}
	}
	pop := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		_ = json.NewEncoder(w).Encode([]api.Member{
			member("of-1.1", "alive", "edgeproxy", "5"), member("agent", "alive", "", ""),
			member("gone", "failed", "edgeproxy", "4"), member("of-1.0", "alive", "edgeproxy", "4"),
		})
	}))
	defer pop.Close()
	client, err := api.Dial(pop.URL, "")
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	if err := checkNoneTooOld(t.Context(), client, []string{"thief"}); err == nil || !strings.Contains(err.Error(), "on of-1.0 is too old") {
		t.Errorf("got %v, want a refusal that names the POP of 1.0", err)
	}
	if err := checkNoneTooOld(t.Context(), client, []string{"thief", "of-1.0"}); err != nil {
		t.Errorf("the old POP is expelled too, but: %v", err)
	}
}
