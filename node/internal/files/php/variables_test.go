package php

import (
	"net/http/httptest"
	"testing"

	"github.com/edgeproxy/edgeproxy/node/internal/files/fileserver"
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

func TestHeaderCannotPassForAnother(t *testing.T) {
	for name, want := range map[string]bool{"X-User": true, "X_User": false, "X.User": false, "X[User": false, "Proxy": false, "Expect": false} {
		r := httptest.NewRequest("GET", "https://blog.test/", nil)
		r.Header[name] = []string{"admin"}
		got := false
		for _, v := range variables(r, &fileserver.Script{}) {
			got = got || v.Value == "admin"
		}
		if got != want {
			t.Errorf("PHP gets the header %s: %t, want %t", name, got, want)
		}
	}
}
