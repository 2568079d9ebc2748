//go:build slow

package lifecycle

import (
	"flag"
	"os"
	"regexp"
	"runtime/debug"
	"testing"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

var onlyEvents = flag.String("events", "", "play only the events whose names match this regular expression")

// event is something that an operator or the world does to a mesh that serves.
type event struct {
	name string
	play func(*deployment)
}

// groups has the events that happen to one mesh, in their order.
var groups = map[string][]event{
	"basics": {
		{"crash", crashOne},
		{"password while down", closeWhileDown},
		{"POP added", addPOP},
		{"POP forgotten", forgetPOP},
	},
	"changes": {
		{"options", changeEachOption},
		{"service added and removed", addAndRemoveService},
		{"release, and a kill during one", releaseAndKill},
		{"two releases across a cut", releaseAcrossCut},
		{"service removed while cut off", removeWhileCutOff},
		{"restore while cut off", restoreWhileCutOff},
	},
	"cache": {
		{"cache", setCache},
		{"sticky session", beginSession},
		{"affinity keys", assignKeys},
		{"alert", addAlert},
		{"outlier", ejectOutlier},
		{"retry", hideBrokenBackend},
		{"upgrade with a cache and a queue", upgradeWithQueue},
		{"outlier after the upgrade", readmitOutlier},
		{"purge after the upgrade", purgeAtEach},
		{"crash with a cache", crashOne},
		{"POP added with a cache", addPOP},
		{"sticky session after the upgrade and the crash", checkSession},
		{"affinity keys after the upgrade, the crash and a new POP", checkKeys},
		{"retry after the upgrade, the crash and a new POP", checkHiddenBackend},
		{"alert after the upgrade, the crash and a new POP", testAlertAtEach},
		{"purge after the crash", purgeAtEach},
		{"purge while cut off", purgeWhileCutOff},
		{"silent machine", silenceMachine},
	},
	"expel": {
		{"POP expelled", expelPOP},
		{"upgrade after the expulsion, with a sleeping backend", upgradeWithSleeper},
		{"restart after the expulsion", restartEach},
	},
	"routes": {
		{"routes", setRoutes},
		{"ban", banGuesser},
		{"routes changed", changeRoutesOften},
		{"directories", serveDirectories},
		{"files deployed", deployFiles},
		{"directory lost", loseDirectory},
		{"replicas and regions", useReplicasAndRegions},
		{"upgrade with routes", upgradeWithStandIn},
		{"restart with routes", restartEach},
		{"crash with routes", crashOne},
		{"restart while cut off with routes", restartCutOff},
		{"POP added with routes", addPOP},
		{"unban", unbanGuesser},
		{"rollback with routes", rollBackEach},
		{"return from the rollback with routes", returnFromRollback},
		{"replicas and regions removed", removeReplicasAndRegions},
	},
	"faults": {
		{"app dead", killApps},
		{"app hangs", freezeApps},
		{"port shut", shutPort},
		{"link cut", cutLinks},
		{"wrong row", writeWrongRows},
		{"restart with a full disk", restartWithFullDisk},
		{"sleeping backend with a full disk", wakeWithFullDisk},
	},
	"scanners": {
		{"scanners", scanHealthyMesh},
		{"ephemeral POP comes and goes", scaleOutAndIn},
	},
	"policies": {
		{"policies", setPolicies},
		{"deploy", deployEach},
		{"sockets and TLS", useSocketsAndTLS},
		{"PHP", servePHP},
		{"upgrade with policies", upgradeEach},
		{"restart with policies", restartEach},
		{"crash with policies", crashOne},
		{"restart while cut off with policies", restartCutOff},
		{"POP added with policies", addPOP},
	},
	"detour": { // short, because every landing has it
		{"cut", cutBothWays},
	},
	"paths": {
		{"cut", cutBothWays},
		{"one-way cut", cutOneWay},
		{"cut from the only server", cutFromOnlyServer},
		{"NAT", moveBehindNAT},
		{"upgrade with NAT", upgradeEach},
		{"POP expelled with NAT", expelPOP},
	},
}

// variantGroups replaces groups in the variants. Every run has these events in a mesh with routes.
var variantGroups = map[string][]event{
	"plain": {
		{"upgrade", upgradeEach},
		{"restart", restartEach},
		{"restart while cut off", restartCutOff},
		{"rollback", rollBackEach},
		{"return from the rollback", returnFromRollback},
	},
}

func TestMain(m *testing.M) {
	if !needs.All() {
		os.Exit(m.Run()) // without building edgeproxy
	}
	debug.SetGCPercent(400) // the handshakes of the clients make much garbage
	harness.MainWithoutBarrier(m)
}

func TestLifeCycle(t *testing.T) {
	needs.Check(t, needs.Root, needs.Debian("iproute2", "nftables", "php-fpm", "sqlite3"))
	chosen, err := regexp.Compile(*onlyEvents)
	if err != nil {
		t.Fatalf("-events: %v", err)
	}
	groups := groups
	if needs.Variant.IsMet() {
		groups = variantGroups
	}
	for _, name := range harness.SortedKeys(groups) {
		t.Run(name, func(t *testing.T) {
			if name == "detour" {
				needs.Declare(t, needs.Landing)
			} else {
				needs.Declare(t)
			}
			d := deploy(t, name)
			defer d.finish()
			d.watch()
			for _, e := range groups[name] {
				if chosen.MatchString(e.name) {
					e.play(d)
				}
			}
		})
	}
}
