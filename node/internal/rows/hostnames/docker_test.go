package hostnames

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestDeadReplicaEndsWhileLookupsFailOnlyInDocker(t *testing.T) {
	const (
		docker = "search lan\nnameserver\t127.0.0.11\noptions ndots:0\n"
		all    = "[10.0.0.1 10.0.0.2 fd00::1]"
	)
	for what, c := range map[string]struct {
		conf, host, dead string
		second           string // a further row with the name
		want             string
	}{
		"one is dead":           {docker, "db", "db@10.0.0.1", "", "[10.0.0.2]"},
		"all are dead":          {docker, "db", "db@10.0.0.1 db@10.0.0.2", "", "[]"},
		"beside a disabled row": {docker, "db", "db@10.0.0.1", "disabled", "[10.0.0.2]"},
		"alive at another port": {docker, "db", "db@10.0.0.1", "spread", "[10.0.0.1 10.0.0.2]"},
		"beside a plain row":    {docker, "db", "db@10.0.0.1", "plain", all},
		"name with a dot":       {docker, "db.lan", "db@10.0.0.1", "", all},
		"other resolver":        {"# nameserver 127.0.0.11\nnameserver 127.0.0.110\n", "db", "db@10.0.0.1", "", all},
	} {
		r, row, second := newResolver(t, &zone{}), spreadRow("db"), spreadRow("second")
		r.resolvConf = filepath.Join(t.TempDir(), "resolv.conf")
		if err := os.WriteFile(r.resolvConf, []byte(c.conf), 0o600); err != nil {
			t.Fatal(err)
		}
		r.cfg.IsDead = func(id string) bool { return strings.Contains(c.dead, id) }
		row.Host, second.Host = c.host, c.host
		second.Deleted, second.Healthy, second.Spread = c.second == "", c.second != "disabled", c.second != "plain"
		applyRows(r, row, second)
		next := r.afterFailure(c.host, answerWith("10.0.0.1", "10.0.0.2", "fd00::1"), errDNS)
		if got := fmt.Sprint(next.addrs); got != c.want {
			t.Errorf("%s: got %s, want %s", what, got, c.want)
		}
	}
}
