package probe

import (
	"testing"

	"github.com/edgeproxy/edgeproxy/api"
)

func TestCustomDomainIsProbedAtItsSite(t *testing.T) {
	services := []api.Service{site("blog", "acme", "*.blog.test"), site("shop", "acme", "shop.test", "*"), {App: "db.main"}}
	for name, want := range map[string]string{
		"Bücher.example.org.": "shop xn--bcher-kva.example.org",
		"www.blog.test":       "",
		"db.main":             "",
		"typo":                "",
	} {
		got := ""
		proberBehindNAT(services).probeDomain(t.Context(), services, name, func(rows []Result) { got += rows[0].App + " " + rows[0].Name })
		if got != want {
			t.Errorf("%s: probed %q, want %q", name, got, want)
		}
	}
}
