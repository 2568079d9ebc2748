package process

import (
	"strings"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

// upgradeInContainer is the script of process 1, whose last child is the POP. Its arguments are the program and a
// directory.
const upgradeInContainer = `
ip link set lo up; cd "$2"
{ until "$1" healthcheck >/dev/null 2>&1; do sleep 0.1; done; "$1" pop upgrade 2>&1; "$1" healthcheck && echo "it serves on"; kill $(cat pid); } &
sh -c 'echo $$ >pid; exec "$0" serve --listen off --drain-secs 0' "$1" 2>/dev/null
exit 0
`

func TestUpgradeThatWouldEndTheContainerIsRefused(t *testing.T) {
	needs.Declare(t, needs.Root, needs.Debian("iproute2"))
	out, err := harness.RunTool(2*time.Minute, upgradeInContainer,
		"unshare", "--net", "--pid", "--fork", "--kill-child", "--mount-proc", "sh", "-s", harness.Binary, t.TempDir())
	if err != nil || !strings.Contains(out, "start a new container instead") || !strings.Contains(out, "it serves on") {
		t.Errorf("want a refusal and a POP that serves, got %v:\n%s", err, out)
	}
}
