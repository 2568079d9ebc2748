package main

import (
	"encoding/json"
	"net/http"
	"testing"
)

// Each command asks for the POP's name first, so that must not cost a whole status.
func TestStatusWithOnlyTheName(t *testing.T) {
	p := startPOP(t)
	var whole, short map[string]any
	for query, into := range map[string]*map[string]any{"": &whole, "?only=node": &short} {
		_, answer := p.ask(t, http.MethodGet, "/api/v1/status"+query, "")
		if err := json.Unmarshal([]byte(answer), into); err != nil {
			t.Fatal(err)
		}
	}
	if len(short) != 1 || short["node"] != whole["node"] || short["node"] == "" {
		t.Errorf("got %v for the POP %v", short, whole["node"])
	}
}
