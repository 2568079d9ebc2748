//go:build slow

package networks

import (
	"strings"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

// privateMachine is a shell script for a machine of its own, with empty /etc and /var/lib. Its argument is the
// program. Each line that it prints begins with the name of a step.
const privateMachine = `
ip link set lo up
mount -t tmpfs -o mode=755 none /etc; mount -t tmpfs -o mode=755 none /var/lib
cp "$1" /etc/ep; cd /
user="setpriv --reuid 65534 --regid 65534 --clear-groups"
step() { name=$1; shift; echo "$name:" $("$@" 2>&1); }

step "init by a user" $user /etc/ep init --secure --region eu
step init /etc/ep init --secure --region eu --public-addr 127.0.0.1 --no-start
mkdir /var/lib/edgeproxy /var/lib/other
/etc/ep serve --config /etc/edgeproxy/edgeproxy.yaml --db /var/lib/edgeproxy/routing.db 2>/dev/null &
/etc/ep serve --db /var/lib/other/routing.db --listen off --api 127.0.0.1:8181 --api-token @/etc/edgeproxy/api.token \
	--gossip-addr 127.0.0.1:0 --sync-addr 127.0.0.1:0 2>/dev/null &
until $user /etc/ep healthcheck && /etc/ep healthcheck --api 127.0.0.1:8181; do sleep 0.1; done >/dev/null 2>&1

step root /etc/ep backend add db-1 --app db --region eu --addr 127.0.0.1:5432
step user $user /etc/ep backend remove db-1
step "other address" /etc/ep status --api 127.0.0.1:8181
rm /var/lib/other/routing.db.token
step "other address file" env -C /var/lib/other /etc/ep status
echo "misspelt: 1" >>/etc/edgeproxy/edgeproxy.yaml
step "invalid settings" /etc/ep backend list
`

// TestPrivateMachine: after "init --secure" root's commands find the API token, and send it to the service only.
// Other users are told of sudo.
func TestPrivateMachine(t *testing.T) {
	needs.Declare(t, needs.Root, needs.Debian("iproute2"))
	// The POPs end with the shell, which is process 1 of its namespace.
	out, err := harness.RunTool(time.Minute, privateMachine, "unshare", "--mount", "--net", "--pid", "--fork", "--kill-child", "--mount-proc", "sh", "-s", harness.Binary)
	if err != nil {
		t.Fatal(out, err)
	}
	for step, want := range map[string]string{
		"init by a user": "with sudo", "init": "edgeproxy join EPX2-", "root": "db-1 added", "user": "with sudo",
		"other address": "requires a token", "other address file": "requires a token", "invalid settings": "db-1",
	} {
		_, rest, _ := strings.Cut("\n"+out, "\n"+step+":")
		if line, _, _ := strings.Cut(rest, "\n"); !strings.Contains(line, want) {
			t.Errorf("%s: %q lacks %q", step, line, want)
		}
	}
}
