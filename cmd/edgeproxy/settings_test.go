package main

import (
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
)

func TestSettingsOfAnOlderPOP(t *testing.T) {
	old := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		http.Error(w, `{"error":"not found"}`, http.StatusNotFound)
	}))
	defer old.Close()
	var stderr strings.Builder
	code := run([]string{"settings", "--api", old.URL}, nil, io.Discard, &stderr, nil)
	if code != 1 || !strings.Contains(stderr.String(), "version before 1.0") {
		t.Errorf("exit code %d: %s", code, &stderr)
	}
}
