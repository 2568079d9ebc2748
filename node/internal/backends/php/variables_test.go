package php

import (
	"net/http/httptest"
	"testing"

	"github.com/edgeproxy/edgeproxy/node/internal/backends/fileserver"
)

func TestHeaderCannotReplaceTheHost(t *testing.T) {
	r := httptest.NewRequest("GET", "https://blog.test/", nil)
	r.Header.Set("Host", "admin.test")
	server := map[string]string{}
	for _, v := range variables(r, &fileserver.Script{}) {
		server[v.Name] = v.Value
	}
	if server["HTTP_HOST"] != "blog.test" {
		t.Errorf("got %v", server)
	}
}
