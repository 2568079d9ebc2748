package hostnames

import (
	"context"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/rs/zerolog"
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

func TestReplicaThatDiesDuringASlowLookupEnds(t *testing.T) {
	lookUpOutsideBubble(t)
	synctest.Test(t, func(t *testing.T) {
		start := time.Now()
		r := New(Config{
			Dial: func(ctx context.Context, _, _ string) (net.Conn, error) { <-ctx.Done(); return nil, ctx.Err() },
			// Afterwards, another container passes the check.
			IsDead: func(id string) bool {
				return id == "db@10.0.0.1" && time.Since(start).Round(time.Second) == time.Second
			},
		}, zerolog.Nop())
		r.resolvConf = filepath.Join(t.TempDir(), "resolv.conf")
		if err := os.WriteFile(r.resolvConf, []byte("nameserver "+dockerResolver), 0o600); err != nil {
			t.Fatal(err)
		}
		row := spreadRow("db")
		row.Host = "stopped"
		r.answers[row.Host] = answerWith("10.0.0.1", "10.0.0.2")
		applyRows(r, row)
		r.refresh(t.Context(), row.Host, true)
		if a := r.answer(row.Host); fmt.Sprint(a.addrs) != "[10.0.0.2]" || a.failure != errDNS.Error() {
			t.Errorf("got %+v, want only the living replica", a)
		}
	})
}
