package main

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

func TestVersionOfABuild(t *testing.T) {
	const date, untagged = "2026-12-27T08:30:00+01:00", sourceVersion + "+dev.20261227073000"
	for _, c := range []struct{ module, date, want string }{
		{"(devel)", "", sourceVersion},
		{"v0.0.0-20261227073000-12b7fd9c0000", date, untagged},
		{"v0.4.1-0.20261227073000-12b7fd9c0000+dirty", date, untagged},
		{"v0.4.0+dirty", date, untagged},
		{"v0.4.0", date, "v0.4.0"},
		{"v0.4.0-rc.1", "", "v0.4.0-rc.1"},
	} {
		if got := versionOf(c.module, c.date); got != c.want {
			t.Errorf("module %s of %q has the version %s, want %s", c.module, c.date, got, c.want)
		}
	}
}

func TestChangesHaveThisVersion(t *testing.T) {
	page, err := os.ReadFile("../../CHANGELOG.md")
	if first := regexp.MustCompile(`\n## ([0-9.]+)\n`).FindSubmatch(page); err != nil || string(first[1]) != sourceVersion {
		t.Errorf("the first released version in CHANGELOG.md must be %s: %v", sourceVersion, err)
	}
}

// TestPackagesAreUpgrades follows a repository through commits and tags. dpkg must sort each package
// after the one before.
func TestPackagesAreUpgrades(t *testing.T) {
	needs.Slow(t)
	t.Parallel()
	if _, err := exec.LookPath("dpkg"); err != nil {
		t.Skip("no dpkg here")
	}
	source, err := filepath.Abs("../..")
	if err != nil {
		t.Fatal(err)
	}
	const script = `(cd "$1" && cp --parents go.mod deploy/package/package.sh cmd/edgeproxy/version.go "$OLDPWD")
		export GIT_CONFIG_GLOBAL=/dev/null GIT_{AUTHOR,COMMITTER}_{NAME,EMAIL}=test
		commit() { git add . && GIT_COMMITTER_DATE="$1T12:00:00Z" git commit -q --allow-empty -m .; }
		version() { deploy/package/package.sh --version; }
		git init -q -b main
		echo 0.0.0+dev.20261226174132.dirty.9999999999 # the highest that 0.3 makes without a tag
		commit 2026-12-27; version
		touch changed; version
		git tag v0.3.0; commit 2026-12-28; version
		git tag v$2.0-rc.1; version
		commit 2026-12-29; version
		git tag v$2.0; version
		commit 2026-12-30; version
		sed -i 's/^const sourceVersion = .*/const sourceVersion = "10.0"/' cmd/edgeproxy/version.go
		commit 2026-12-31; version`
	cmd := exec.Command("bash", "-ec", script, "bash", source, sourceVersion)
	cmd.Dir = t.TempDir()
	out, err := cmd.CombinedOutput()
	versions := strings.Fields(string(out))
	if err != nil || len(versions) != 9 || versions[1] != sourceVersion+"+dev.20261227120000" {
		t.Fatalf("%v: %s", err, out)
	}
	for i, v := range versions[1:] {
		if err := exec.Command("dpkg", "--compare-versions", versions[i], "lt", v).Run(); err != nil {
			t.Errorf("%s is no upgrade of %s: %v", v, versions[i], err)
		}
	}
	t.Log(versions)
}
