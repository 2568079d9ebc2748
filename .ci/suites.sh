# The parts of .ci/run. Each heavy suite is a function that takes at most fifteen
# minutes on two cores.

step() { printf '\n=== %s (%ss)\n' "$*" "$SECONDS"; }

# retest runs go test, and failed tests once more; flags are written as
# -name=value. No result comes from Go's cache, and vet is left to check_code.
retest() { "$work/retest" -count=1 -vet=off "$@"; }

# side_by_side runs each argument as a command, all at the same time, and prints their
# outputs one after the other. It fails if one of them does. It is for tests that mostly wait.
side_by_side() {
	local command pids=() i status=0
	for command; do
		(eval "$command") >"$work/output.${#pids[@]}" 2>&1 &
		pids+=($!)
	done
	for i in "${!pids[@]}"; do
		wait "${pids[i]}" || status=$?
		cat "$work/output.$i"
	done
	return "$status"
}

# isolated runs a function of this file in a network namespace of its own, so that
# tests that run side by side cannot choose the same addresses.
isolated() {
	work=$work unshare --net bash -euc '. .ci/suites.sh; ip link set lo up; "$@"' isolated "$@"
}

# link_fresh_tools fills a directory with links to the programs that a machine
# has on which nothing but Go, git and a C compiler was installed.
link_fresh_tools() {
	local program
	for program in $(dpkg -L bash binutils coreutils findutils gcc "gcc-$(gcc -dumpversion)" git grep sed tar | grep -E '^(/usr)?/bin/[^/]+$') "$(command -v go)"; do
		ln -sf "$(readlink -f "$program")" "$1/${program##*/}"
	done
	ln -sf bash "$1/sh"
}

install_packages() {
	export DEBIAN_FRONTEND=noninteractive
	apt-get update -qq
	install_without_starting sqlite3 gcc libc6-dev serf iproute2 iputils-ping nftables wireguard-tools wireguard-go \
		haproxy nginx-light openssl dnsutils
}

# install_without_starting installs packages, and keeps their servers from starting. The subshell
# removes its policy also if the run is interrupted.
install_without_starting() (
	policy=/usr/sbin/policy-rc.d
	if [ ! -e $policy ]; then
		trap 'rm -f $policy' EXIT
		printf '#!/bin/sh\nexit 101\n' | install /dev/stdin $policy
	fi
	apt-get install -y -qq --no-install-recommends "$@" >/dev/null
)

# install_with_postgresql is install_without_starting, and drops the database that a new PostgreSQL creates.
install_with_postgresql() {
	local before version
	before=$(ls /etc/postgresql 2>/dev/null || true)
	install_without_starting postgresql "$@"
	for version in $(ls /etc/postgresql 2>/dev/null); do
		grep -qx "$version" <<<"$before" || pg_dropcluster "$version" main
	done
}

check_code() {
	go vet ./...
	local unformatted
	unformatted=$(gofmt -l .)
	if [ -n "$unformatted" ]; then
		printf 'gofmt -l names these files:\n%s\n' "$unformatted"
		return 1
	fi
	go tool staticcheck ./...
	go mod tidy -diff
	GOOS=darwin CGO_ENABLED=0 go vet ./...
}

# Tests that run an installed program and use a stand-in, or skip, without it.
with_tools='^(TestSeed.*|TestRepositorysSQL|TestStandInForSQLite|TestBackupAndRestore|TestDatabase.*|TestDamaged.*|TestEveryStatementCounts'
with_tools+='|TestBadRows|TestNULLsAreDefaults|TestLocked.*|TestQuery.*|TestDNS.*|TestNames.*|TestOpenSSL|TestSerfAgent|TestProxyOut.*)$'

installed_tools() {
	EDGEPROXY_TEST=tools retest "-run=$with_tools" ./cluster-tests
}

# slow_tests runs the tests that go test ./... leaves out only for their CPU time.
slow_tests() {
	EDGEPROXY_TEST=slow retest ./cluster-tests
}

# race_in_packages does without the second that the race detector sleeps at the end of each process.
race_in_packages() {
	GORACE=atexit_sleep_ms=0 retest -race $(go list ./... | grep -v '/cluster-tests$')
}

# nemesis SEED MINUTES
nemesis() {
	EDGEPROXY_TEST=netns isolated retest '-run=^TestNemesis$' ./cluster-tests "-seed=$1" "-minutes=$2"
}

# heavy_suites lists the heavy suites: the slice that each is in, its function, the seconds that
# it takes on two cores, and the directories and files of which a change calls for it. Keep the
# slices equally long.
heavy_suites='
0 pure_go_driver      180  crdt/sqlite go.mod
0 namespaces          340  gossip tunnel anycast
0 overlay             220  wg
1 mixed_versions       70  gossip
1 race_in_the_mesh    550  gossip node
1 nemesis_seeds       140  crdt
1 properties           60  crdt
2 real_servers        320  proxy health dns
2 fuzzing             420
3 containers          380  docker-compose.yaml Dockerfile deploy/prebuilt.Dockerfile deploy/lab.sh deploy/lab.yaml internal/testaids/mockbackend cmd/edgeproxy/internal/containers
3 packages            380  deploy cmd/edgeproxy/internal/setup
4 services_and_names  140  dns agent api node/internal/traffic/listeners
4 relays              210  proxy
4 policies            300  proxy/route node/internal/reports/effects health node/internal/backends/health node/internal/reports/losses
4 cluster_keys         60  gossip node/internal/replica/replication
5 web_apps            450  proxy bench/page internal/requests
5 slow_faults         200  crdt gossip node/internal/replica/replication
6 life_cycle          900  acme node proxy tunnel
7 guides              750  deploy cmd/edgeproxy
8 life_cycle_faults   720  node proxy tunnel
9 long_forms          450  crdt gossip
9 slow_clients         70  proxy/reactor
10 small_memory       580  internal/system/memtune proxy/internal/spool
'

# time_limit is the number of seconds in which a run should end.
time_limit=1200

# never_left_out is the suite that runs for its changes whatever time_limit says.
never_left_out=life_cycle

run_heavy() {
	step "heavy suite: $1"
	"$1"
}

all_suites() { awk 'NF { print $2 }' <<<"$heavy_suites"; }

slice_count() { awk 'NF { last = $1 } END { print last + 1 }' <<<"$heavy_suites"; }

# suites_of_slice SLICE
suites_of_slice() { awk -v slice="$1" 'NF && $1 == slice { print $2 }' <<<"$heavy_suites"; }

# seconds_of SUITE prints nothing if there is no such suite.
seconds_of() { awk -v suite="$1" '$2 == suite { print $3 }' <<<"$heavy_suites"; }

# suites_for_changes SLICE prints the suites of other slices that changes call for.
suites_for_changes() {
	local changed slice suite paths path
	changed=$(changed_files)
	while read -r slice suite _ paths; do
		[ "$slice" != "$1" ] || continue
		for path in $paths; do
			if grep -qE "^$path(/|\$)" <<<"$changed"; then
				echo "$suite"
				break
			fi
		done
	done <<<"$heavy_suites"
}

# run_slice SLICE runs its suites, and then those that changes call for: first never_left_out, then
# the others as far as they fit into time_limit.
run_slice() {
	local suite called_for left_out=
	called_for=$(suites_for_changes "$1")
	for suite in $(suites_of_slice "$1") $(grep -x $never_left_out <<<"$called_for"); do
		run_heavy "$suite"
	done
	for suite in $(grep -vx $never_left_out <<<"$called_for"); do
		if ((SECONDS + $(seconds_of "$suite") <= time_limit)); then
			run_heavy "$suite"
		else
			left_out+=" $suite"
		fi
	done
	if [ -n "$left_out" ]; then
		step "no time left for suites that the changes call for; run them with: .ci/run$left_out"
	fi
}

# changed_files prints what the newest commits changed: all that are at most four hours older than
# the last one, and all that origin/main lacks. Tests and documents call for no suite.
changed_files() {
	local before
	before=$(git rev-list -1 --before="$(($(git log -1 --format=%ct) - 4 * 3600))" HEAD)
	{
		git diff --name-only --no-renames "${before:-$(git hash-object -t tree /dev/null)}" HEAD
		git diff --name-only --no-renames origin/main...HEAD 2>/dev/null || true
	} | grep -vE '_test\.go$|\.md$|/testdata/' || true
}

pure_go_driver() {
	export CGO_ENABLED=0
	go build ./...
	retest -timeout=20m ./crdt/... ./node ./node/internal/... ./cmd/...
	EDGEPROXY_TEST=tools retest -timeout=20m '-run=^(TestSeed.*|TestRepositorysSQL|TestWritesReachEveryPOP|TestColumnsSurviveEachOther|TestDeleteAgainstUpdate|TestEditsWithTheDaemonDown|TestOldCopyRestored|TestBackupAndRestore|TestFileOfAnother|TestClonedDisk|TestDatabase.*|TestRestoreUnderWrites|TestDamaged.*|TestBadRows|TestNULLsAreDefaults|TestLocked.*|TestTelemetry.*|TestEveryStatementCounts|TestAPIAndSQLSeeEachOther|TestHotReload|TestUpgrade|TestServiceOfAMesh|TestRegistration|TestQuery.*|TestWatcherCutAndResumed)$' ./cluster-tests
	EDGEPROXY_TEST=long retest -short '-run=^(TestSQLiteBesideTheDaemon|TestTelemetryCostsNothing)$' ./cluster-tests
	unset CGO_ENABLED
}

mixed_versions() {
	EDGEPROXY_TEST=long retest -timeout=20m '-run=^(TestReleased.*|TestRoutesThatAPeerWrites)$' ./cluster-tests
}

cluster_keys() {
	EDGEPROXY_TEST=long,netns retest '-run=^(TestExpel.*|TestNewKeyInSettings|TestForgetSeveral)$' ./cluster-tests
}

# slow_faults has the faults that take too long for go test ./..., and the long forms of two tests.
slow_faults() {
	EDGEPROXY_TEST=long retest -short '-run=^Test(FullDiskOfRegistrations|FailedSync|DroppedTable|RestoredIntoNewMesh|Mistakes|Garbage|Readiness|Registration)$' ./cluster-tests
	EDGEPROXY_TEST=long retest '-run=^TestThirtyPOPs$' ./cluster-tests # alone: it measures
}

# long_forms runs tests with all their rounds, and with both relays. Other suites run their short forms.
long_forms() {
	EDGEPROXY_TEST=long retest '-run=^Test(SerfAgent|POPChangesOnlyWhatItsSettingsName|ProxyOut.*|PostgreSQLRequests|RemovedServiceDrains|PrimaryMoves|LimitsForVisitorsSpareOwnPrograms)$' ./cluster-tests
	EDGEPROXY_TEST=long retest -timeout=15m '-run=^Test(DiskFaults|ColdStart|RestoreUnderWrites|Garbage|Overlay)$' ./cluster-tests
	EDGEPROXY_TEST=long retest -timeout=15m -parallel=1 '-run=^Test(Liar|BadPeer|SlowSync|SQLiteBesideTheDaemon)$' ./cluster-tests # alone: they measure
}

slow_clients() {
	EDGEPROXY_TEST=soak retest -timeout=15m '-run=^Test(Slowloris|SlowReaders)$' ./proxy
}

small_memory() {
	EDGEPROXY_TEST=lab with_docker retest -timeout=15m '-run=^TestMemoryLimit$' ./cluster-tests
}

race_in_the_mesh() {
	retest -race -timeout=30m -run=. ./cluster-tests # with the slow tests
	EDGEPROXY_TEST=long retest -race -short '-run=^(TestKeyRotation|TestKilledWhileWritten|TestOverlay|TestTelemetryCostsNothing|TestSlowSync|TestStampFrom2262|TestSQLiteBesideTheDaemon|TestGarbage|TestFailedSync|TestDroppedTable)$' ./cluster-tests
}

relays() {
	EDGEPROXY_TEST=long retest '-run=^TestHardLimit(InABurst|ForRequests)$' ./cluster-tests
	EDGEPROXY_RELAY=goroutine retest '-run=^(TestSeedREADME|TestDrain|TestDrainDeadline|TestFailover|TestGeography|TestAffinity|TestHangup|TestIdleConnections|TestProtection|TestDescriptorsUsedUp|TestUpgrade|TestUpgradeFails|TestSocketActivation)$' ./cluster-tests
	EDGEPROXY_TEST=long retest '-run=^(TestFailingClientsAreReported|TestDeadAppBehindOpenPort|TestOutagesAreNamed|TestVisitorsFareWorse)$' ./cluster-tests
	EDGEPROXY_TEST=long retest '-run=^TestInvented' ./internal/outcome
	EDGEPROXY_TEST=soak retest '-run=^TestRelay$/^(goroutines|reactor)$/^random_transfers$' ./proxy
	EDGEPROXY_TEST=soak retest '-run=^TestSoak$' ./cluster-tests -minutes=1
}

services_and_names() {
	EDGEPROXY_TEST=netns,long retest -timeout=15m '-run=^(TestService.*|TestManyApps.*|TestHello.*|TestSlowHello|TestOpenSSL|TestTerminate.*|TestDrainOfTLS|TestUpgradeOfServices|TestManyAgents|TestPort80.*|TestAllowedLoopsEnd|TestRegistrationOutlivesItsPOP|TestSlowWatchers|TestRegistrationsEnd|TestWhoIsCutOffDeletesNothing|TestWatcherCutAndResumed|TestQueryAttacks|TestCertificatesReplaced|TestOrderedCertificatesOfAMesh|TestCertCommands|TestCertificateBehindCDN|TestCertificateTakes100Names|TestRightNameBehindWrongNames|TestNamesChangeUnderLoad|TestApplyKilled)$' ./cluster-tests
	EDGEPROXY_TEST=long retest '-run=^TestDNSFollowsTheMesh$' ./cluster-tests # alone: half of its answers in 100 ms
	EDGEPROXY_TEST=soak retest '-run=^TestDNSLoad$' ./cluster-tests -minutes=1
}

# life_cycle and life_cycle_faults play all groups of events. Each group takes at most eight minutes.
life_cycle() {
	side_by_side "life_cycle_groups -run 'basics|routes'" "life_cycle_groups -run 'changes|expel'"
}

life_cycle_faults() {
	side_by_side "life_cycle_groups -run 'faults|paths'" "life_cycle_groups -skip 'basics|routes|changes|expel|faults|paths'"
}

# life_cycle_groups -run|-skip GROUPS
life_cycle_groups() {
	EDGEPROXY_TEST=netns isolated retest -timeout=25m '-run=^TestLifeCycle$' "$1=^TestLifeCycle\$/^($2)\$" ./cluster-tests/lifecycle
}

namespaces() {
	install_without_starting bird2 frr
	EDGEPROXY_TEST=netns,long retest '-run=^(TestPartition|TestKilledWhileWritten|TestKeyRotation|TestAwayForTooLong|TestBackendKilled|TestAppOnOwnMachine|TestAnycast|TestAnycastFaultEverywhere|TestAnycastWithoutWayToBackend|TestPrivateMachine)$' ./cluster-tests
	EDGEPROXY_TEST=netns,long retest '-run=^(TestNewAddress|TestPeerOfOtherFamily|TestBackendsOfLostPOP|TestDrainResetsBehindPOP|TestNoPathToSilentPOP|TestPOPsBehindNAT)$' ./cluster-tests
	EDGEPROXY_TEST=netns,long retest '-run=^(TestTwoCoasts|TestFullCoastOverflows|TestTenPOPsAndThirtyCountries)$' ./cluster-tests
	EDGEPROXY_TEST=netns retest '-run=^TestScenarios$/^netns$' ./cluster-tests
}

overlay() {
	EDGEPROXY_TEST=netns retest ./wg/device
	side_by_side "EDGEPROXY_TEST=netns,long isolated retest '-run=^TestOverlayNet[A-Q]' ./cluster-tests" \
		"EDGEPROXY_TEST=netns isolated retest '-run=^TestOverlayNet([^A-Q]|\$)' ./cluster-tests"
}

# with_docker runs a command with a Docker engine, which it starts, and ends afterwards, if none
# answers.
with_docker() {
	local engine= new_key=
	if ! docker version >/dev/null 2>&1; then
		apt-get install -y -qq docker.io docker-compose >/dev/null
	fi
	if ! docker version >/dev/null 2>&1; then
		[ -e /etc/docker/key.json ] || new_key=/etc/docker/key.json # Docker 20 writes it at its start, and never reads it again
		dockerd >"$work/dockerd.log" 2>&1 &
		engine=$!
		timeout 60 sh -c 'until docker version >/dev/null 2>&1; do sleep 0.5; done'
		rm -f $new_key
	fi
	"$@"
	if [ -n "$engine" ]; then
		kill "$engine"
		wait "$engine" || true
	fi
}

# containers plays the scenarios in the lab of the compose file, and runs the agent against real Docker engines.
containers() {
	EDGEPROXY_TEST=lab with_docker retest -timeout=20m '-run=^TestScenarios$/^lab$' ./cluster-tests
	EDGEPROXY_TEST=lab isolated retest '-run=^(TestTwoDockerMachines|TestDockerGuide)$' ./cluster-tests
}

# packages checks the packages with lintian, installs, upgrades and removes them on machines with systemd,
# and gets a page by HTTPS.
packages() {
	install_without_starting bind9 lintian
	package_for_this_machine
	make_packages
	EDGEPROXY_TEST=packages with_docker retest '-run=^(TestPackages|TestHTTPSFromNothing)$' ./cluster-tests
}

# package_for_this_machine runs package.sh as the install page does, and fails on errors of lintian.
# It takes the packages out of dist/, because the tests expect only those of make_packages there.
package_for_this_machine() {
	deploy/package/package.sh | tee "$work/package.log"
	mv $(sed -n 's/^Wrote //p' "$work/package.log") "$work/"
	lintian --allow-root --fail-on error "$work"/edgeproxy_*.deb
}

# guides runs the commands of the manual's guides on machines with systemd.
guides() {
	install_without_starting chromium
	make_packages
	with_docker make_web_machine_image
	EDGEPROXY_TEST=packages with_docker retest -timeout=25m -parallel=3 '-run=^TestGuides$' ./cluster-tests
}

# make_packages makes two versions of the packages, and the image of a machine for them.
make_packages() {
	apt-get install -y -qq debootstrap >/dev/null
	mkdir -p dist
	local version
	for version in 1.0.0 1.0.1; do
		go build -tags osusergo,netgo,sqlite_omit_load_extension -ldflags "-s -w -X main.release=$version -linkmode external -extldflags -static" \
			-o dist/edgeproxy-linux-amd64 ./cmd/edgeproxy
		deploy/package/package.sh $version amd64
	done
	with_docker make_machine_image
}

# make_web_machine_image makes the image of a machine that also has the servers of the guides about web apps.
make_web_machine_image() {
	make_machine_image edgeproxy-test-web-machine apache2,gunicorn,libjs-jquery,nginx-light,postgresql,python3-django,python3-psycopg2
}

# make_machine_image [NAME PACKAGES] makes the image of a Debian machine with systemd. The further packages' servers do not start by themselves.
make_machine_image() {
	local mirror
	mirror=$(apt-get indextargets --format '$(SITE) $(CREATED_BY) $(RELEASE)' | awk '$2=="Packages" && $3=="bookworm"{print $1}' | grep '/debian/\?$' | head -n 1)
	debootstrap --variant=minbase --include=systemd,systemd-sysv,dbus,iproute2,curl,procps,sudo${2:+,$2} bookworm "$work/machine" "$mirror" >/dev/null
	rm -f "$work"/machine/etc/systemd/system/multi-user.target.wants/{apache2,nginx,postgresql}.service
	tar -C "$work/machine" -c . | docker import - "${1:-edgeproxy-test-machine}" >/dev/null
	rm -rf "$work/machine"
}

# real_servers puts POPs between real clients, load balancers and databases.
real_servers() {
	install_with_postgresql mariadb-server-core mariadb-client-core libnginx-mod-stream bind9 unbound prometheus chromium
	EDGEPROXY_TEST=servers,netns,long retest '-run=^(TestChecksOfDatabases|TestFullDatabase|TestPostgreSQLByName|TestBackendByHostName|TestBehindHAProxy|TestBehindNginx|TestResolvers.*|TestFrontDoor.*|TestMonitoring|TestProbeOf.*|TestWebPage.*)$' ./cluster-tests
}

# policies tries --checks, --to, --fallback and --wait, also with Patroni beside HAProxy.
policies() {
	install_with_postgresql etcd-server patroni python3-etcd wrk
	EDGEPROXY_TEST=long,netns,servers retest '-run=^(TestPolicy.*|TestChangesSayWhatClientsNotice)$' ./cluster-tests
}

# web_apps puts real web apps behind HTTP services, and tries the benchmarks of HTTPS and of a page from afar.
web_apps() {
	install_without_starting caddy chromium curl gunicorn libnginx-mod-stream mariadb-server-core nghttp2-client nodejs php-cli php-mysql \
		node-express python3-django python3-flask python3-grpcio python3-websockets wordpress wordpress-theme-twentytwentythree
	side_by_side "EDGEPROXY_TEST=servers isolated retest -timeout=20m -parallel=16 ./cluster-tests/webapps" \
		"EDGEPROXY_TEST=servers,netns isolated retest '-run=^TestRateLimitOverThreePOPs$' ./cluster-tests"
	EDGEPROXY_TEST=long isolated retest '-run=^TestRequestAmongMany$' ./cluster-tests
	EDGEPROXY_TEST=servers isolated retest '-run=^TestHTTPS$' ./bench
	EDGEPROXY_TEST=servers retest ./bench/page
}

properties() {
	retest '-run=^(TestConvergence|TestClaims)$' ./crdt/sqlite -rapid.checks=500
}

nemesis_seeds() {
	side_by_side 'nemesis 1 2' 'nemesis 2 2' 'nemesis 3 2'
}

# fuzzing runs each fuzz target for 15 seconds, two at a time.
fuzzing() {
	git grep -oE '^func Fuzz\w*' -- '*_test.go' | sed -E 's|^|./|; s|/[^/]*:func | |' |
		xargs -P 2 -L 1 bash -c '. .ci/suites.sh; fuzz "$@"' fuzz
}

# fuzz PACKAGE TARGET. Go sometimes reports the end of the time as a failure
# (go.dev/issue/75804, mended in Go 1.27): without a failing input it is none.
fuzz() {
	local log status=0
	log=$(mktemp)
	go test -vet=off -run '^$' -fuzz "^$2\$" -fuzztime 15s -fuzzminimizetime 1x -parallel 1 "$1" >"$log" 2>&1 || status=$?
	if grep -qx ' *context deadline exceeded' "$log" && ! grep -q 'Failing input' "$log"; then
		status=0
		echo "ok: go's fuzzer was late to end, and found nothing" >"$log"
	fi
	echo "$1 $2"
	if [ "$status" = 0 ]; then tail -n 3 "$log"; else cat "$log"; fi
	rm "$log"
	return "$status"
}
