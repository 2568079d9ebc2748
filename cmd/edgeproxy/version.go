package main

import (
	"cmp"
	"fmt"
	"regexp"
	"runtime"
	"runtime/debug"
	"time"

	"github.com/spf13/cobra"

	"github.com/edgeproxy/edgeproxy/cmd/edgeproxy/internal/licenses"
)

// sourceVersion is the version of this source. package.sh and release.sh read this line.
const sourceVersion = "2.0"

// release replaces that version. The linker sets it: -ldflags "-X main.release=1.2.3".
var release string

// tagVersion matches the version that Go gives to a build of a tag, but not a pseudo-version.
var tagVersion = regexp.MustCompile(`^v\d+\.\d+\.\d+(-[\w.]+)?$`)

// buildInfo describes how the binary was built.
type buildInfo struct {
	Version  string `json:"version"`
	Commit   string `json:"commit"` // empty if it was built outside a checkout
	Date     string `json:"date"`   // of that commit, RFC 3339
	Modified bool   `json:"modified"`
	Go       string `json:"go"`
	Platform string `json:"platform"`
	SQLite   string `json:"sqlite"` // module of the driver, and its version

	Licenses string `json:"licenses,omitempty"` // only with --licenses
}

// sqliteDrivers are the SQLite drivers; a binary holds the one that its build chose.
var sqliteDrivers = map[string]string{
	"github.com/mattn/go-sqlite3": "C",
	"modernc.org/sqlite":          "pure Go",
}

func newVersion(c *cli) *cobra.Command {
	var withLicenses bool
	cmd := &cobra.Command{
		Use:        "version",
		Short:      "Print the version",
		SuggestFor: []string{"license", "licenses", "licence", "licences"},
		Long: `Prints the version of this binary, its commit and commit date, its Go version
and its SQLite driver. "edgeproxy status" shows the version of a running POP.`,
		Example: `  edgeproxy version
  edgeproxy version --json
  edgeproxy version --licenses`,
		Args: checkArgs(),
		RunE: func(*cobra.Command, []string) error {
			b := readBuild()
			if withLicenses {
				b.Licenses = licenses.Text
				return c.printText(b, licenses.Text)
			}
			commit := b.Commit
			if b.Modified {
				commit += " (modified)"
			}
			pairs := [][2]string{{"commit", commit}, {"date", b.Date}, {"go", b.Go + " " + b.Platform}, {"sqlite", b.SQLite}}
			return c.printResult(b, func() error { return cmp.Or(c.print("edgeproxy "+b.Version+"\n"), c.printPairs(pairs)) })
		},
	}
	cmd.Flags().BoolVar(&withLicenses, "licenses", false, "print all licences and notices")
	c.addJSON(cmd.Flags())
	return cmd
}

// version returns the version that status and --version show.
func version() string { return readBuild().Version }

func readBuild() buildInfo {
	info, ok := debug.ReadBuildInfo()
	if !ok {
		info = &debug.BuildInfo{}
	}
	return describeBuild(info)
}

func describeBuild(info *debug.BuildInfo) buildInfo {
	b := buildInfo{Go: runtime.Version(), Platform: runtime.GOOS + "/" + runtime.GOARCH}
	for _, s := range info.Settings {
		switch s.Key {
		case "vcs.revision":
			b.Commit = s.Value
		case "vcs.time":
			b.Date = s.Value
		case "vcs.modified":
			b.Modified = s.Value == "true"
		}
	}
	for _, dep := range info.Deps {
		if kind, ok := sqliteDrivers[dep.Path]; ok {
			b.SQLite = fmt.Sprintf("%s %s (%s)", dep.Path, dep.Version, kind)
		}
	}
	b.Version = cmp.Or(release, versionOf(info.Main.Version, b.Date))
	return b
}

// versionOf returns the tag of a build. Without one it returns the version of the source, and the time
// of the commit if that is known, in the form that package.sh uses.
func versionOf(moduleVersion, commitDate string) string {
	if tagVersion.MatchString(moduleVersion) {
		return moduleVersion
	}
	committed, err := time.Parse(time.RFC3339, commitDate)
	if err != nil {
		return sourceVersion
	}
	return sourceVersion + "+dev." + committed.UTC().Format("20060102150405")
}
