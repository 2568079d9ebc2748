package main

import (
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
)

func TestExplainNamesTheAppsOfAFailover(t *testing.T) {
	const (
		decision = `"client": "0.0.0.0", "country": "", "region": "sa", "app": "shop", "chosen": "b1", "reason": "other_region", "path": "/cart",
			"candidates": [{"id": "b1", "region": "eu", "tier": 2, "connections": 0, "own": 0, "load_factor": 0, "weight": 1, "score": 249.1, "excluded": ""}]`
		failover = `"down_app": "shop", "serving_app": "blog"`
		backends = `{"backends": [{"id": "b1", "app": "blog", "state": "up"}, {"id": "s1", "app": "shop", "state": "draining"}]}`
	)
	responses := map[string]string{"/api/v1/explain": "{" + decision + "," + failover + "}", "/api/v1/backends": backends}
	pop := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		_, _ = io.WriteString(w, responses[r.URL.Path]) // if it fails, so does the command
	}))
	defer pop.Close()
	var out strings.Builder
	code := run([]string{"explain", "--url", "http://shop.example/cart", "--api", pop.URL}, nil, &out, &out, nil)
	for _, want := range []string{"The app blog gets the path /cart\n", "Backend s1 of app shop: draining\n"} {
		if code != 0 || !strings.Contains(out.String(), want) {
			t.Errorf("exit code %d, and %q is wanted in:\n%s", code, want, &out)
		}
	}
}
