package httproute_test

import (
	"fmt"
	"net/url"
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
	"github.com/edgeproxy/edgeproxy/mesh/httproute"
	"pgregory.net/rapid"
)

func decode(s string) string {
	decoded, _ := url.PathUnescape(s) // the test makes only valid escapes
	return decoded
}

func cutFragment(s string) string {
	s, _, _ = strings.Cut(s, "#")
	return s
}

// withoutBlanks cuts the no-break spaces of Latin-1 from the end.
func withoutBlanks(s string) string {
	for strings.HasSuffix(s, "\xa0") {
		s = s[:len(s)-1]
	}
	return s
}

var (
	slashes    = regexp.MustCompile(`/+`)
	parameters = regexp.MustCompile(`;[^/]*`)
	ending     = regexp.MustCompile(`([^/])\.[^/.]+$`)
	authority  = regexp.MustCompile(`^//+[^/]*`)
	escapedDot = regexp.MustCompile(`(?i)%2e`)
)

// frameworks are models of how apps turn the path of a request into the one that chooses their handler.
var frameworks = map[string]func(string) string{
	"Django under gunicorn": func(p string) string { return decode(cutFragment(p)) },
	"Flask":                 func(p string) string { return strings.TrimSpace(slashes.ReplaceAllString(decode(cutFragment(p)), "/")) },
	"Rails": func(p string) string {
		return decode(ending.ReplaceAllString(strings.TrimSuffix(slashes.ReplaceAllString(cutFragment(p), "/"), "/"), "$1"))
	},
	"Express": func(p string) string {
		return strings.ToLower(strings.TrimSuffix(strings.ReplaceAll(withoutBlanks(cutFragment(p)), `\`, "/"), "/"))
	},
	"Node's URL": func(p string) string {
		p = authority.ReplaceAllString(strings.ReplaceAll(cutFragment(p), `\`, "/"), "")
		return decode(path.Clean("/" + escapedDot.ReplaceAllString(p, ".")))
	},
	"Go":                func(p string) string { return path.Clean(decode(p)) },
	"a server of files": func(p string) string { return path.Join(decode(cutFragment(p)), "index.html") },
	"PHP under nginx": func(p string) string {
		return strings.TrimPrefix(path.Clean(decode(cutFragment(p))), "/index.php")
	},
	"Tomcat": func(p string) string {
		return path.Clean(strings.ReplaceAll(decode(parameters.ReplaceAllString(p, "")), `\`, "/"))
	},
}

// isSecret reports whether an app serves a restricted page for the path that it has read.
func isSecret(p string) bool {
	within := func(prefix string) bool { return strings.HasPrefix(p+"/", prefix+"/") }
	return within("/admin") && !within("/admin/open") || p == "/x/open" || p == "/open/index.html"
}

// TestNoAppReadsAPathPastItsRule: if the POP passes a request on without a password, no app takes it for a restricted page.
func TestNoAppReadsAPathPastItsRule(t *testing.T) {
	needs.Slow(t)
	table := httproute.NewTable(mustParse(t, "/admin user=a:HASH\n/admin/open user=off\n=/x/open status=404\n/strip to=web strip\n/strip/admin status=404\n/strip/x status=404\n"+
		"/open/index.html user=a:HASH\n/strip/open/index.html allow=DE\n/x/*.json status=404\n/x/x to=web\n/new to=web rewrite=/x/x\n/new/*.json allow=DE"))
	pieces := []string{"/", "/admin", "/open", "/x", "/strip", "admin", "ADMIN", "%61dmin", ".", "..", "%2e", "%2F", `\`, "%5c", ";", "%3b", ".json", "#", "%20", "\xa0"}
	passed := 0
	check := func(t interface{ Fatalf(string, ...any) }, p string) {
		d := table.Match("h", p)
		if d.Ambiguous || d.Has(httproute.Closes) {
			return
		}
		sent := p
		if passed++; d.Strip {
			sent = d.AppPath()
		}
		for name, read := range frameworks {
			got := read(sent)
			hasEnding := strings.HasPrefix(got, "/x/") && strings.Contains(got+"/", ".json/") && name != "Rails" // it cuts no file's name
			if leavesPrefix := !strings.HasPrefix(got, d.Rewrite); leavesPrefix || hasEnding || isSecret(got) {
				t.Fatalf("%q passes, and %s reads it as %q", p, name, got)
			}
		}
	}
	var extend func(p string, more int)
	extend = func(p string, more int) {
		if p != "" && p[0] != '/' {
			return
		} else if p != "" {
			check(t, p)
		}
		for i := 0; more > 0 && i < len(pieces); i++ {
			extend(p+pieces[i], more-1)
		}
	}
	extend("", 4)
	extend("//admin.json", 2)
	extend("/index.php", 3)
	extend("/new/", 3)
	extend("/x/x/a", 3)
	extend("/strip/index.php", 2)
	if passed < 10_000 {
		t.Errorf("only %d short paths pass", passed)
	}
	rapid.Check(t, func(t *rapid.T) {
		for _, words := range rapid.SliceOfN(rapid.SliceOfN(rapid.SampledFrom(pieces), 4, 9), 50, 50).Draw(t, "paths") {
			check(t, "/"+strings.TrimPrefix(strings.Join(words, ""), "/"))
		}
	})
}

// TestNoSpellingPassesARestriction: for each kind of restriction, and for apps that take their steps in any order.
func TestNoSpellingPassesARestriction(t *testing.T) {
	isPrivate := func(d httproute.Decision) bool { return len(d.ResponseHeaders) > 0 }
	meetsClosed := func(d httproute.Decision) bool {
		return slices.Contains(append(d.OtherTargets, d.To, d.IfMissing), "closed")
	}
	applies := map[string]func(httproute.Decision) bool{
		"user=a:HASH":                            func(d httproute.Decision) bool { return d.Users() != nil },
		"allow=DE":                               func(d httproute.Decision) bool { return d.Has(httproute.Closes) },
		"status=404":                             func(d httproute.Decision) bool { return d.Status == 404 },
		"rate_limit=1/1s":                        func(d httproute.Decision) bool { return len(d.Limits) > 0 },
		"max_body=1":                             func(d httproute.Decision) bool { return d.MaxBody == 1 },
		"request_header=-X-Role":                 func(d httproute.Decision) bool { return len(d.RequestHeaders) > 0 },
		"to=closed":                              meetsClosed,
		"to=api if_missing=closed":               meetsClosed,
		"response_header=+Cache-Control:Private": isPrivate,
		"response_header=CDN-Cache-Control:no-store": isPrivate,
	}
	steps := []func(string) string{decode, strings.ToLower, strings.TrimSpace, cutFragment, path.Clean, strings.NewReplacer(`\`, "/").Replace,
		func(p string) string { return parameters.ReplaceAllString(p, "") },
		func(p string) string { return authority.ReplaceAllString(p, "") }}
	oneOf := func(words string) string { return "(" + strings.ReplaceAll(regexp.QuoteMeta(words), " ", "|") + ")" }
	slash := oneOf(`/ / / // %2F %5c \ ;x/ %3Bx/ ;x%2Fy/ ;x\y%2f //x/ /x/../`)
	spellings := rapid.StringMatching("/" + slash + "?(a|A|%61)" + slash + "(b|B)" + oneOf(` / /x ;x %2Fx #x %20 /OPEN /open;x`))
	for setting, isApplied := range applies {
		name, _, _ := strings.Cut(setting, "=")
		table := httproute.NewTable(mustParse(t, fmt.Sprintf("/a/b %s\n/a/b/open %s=off\n/s to=api strip\n/s/a/b %[1]s\n/r to=api rewrite=/new\n/r/a/b %[1]s", setting, name)))
		rapid.Check(t, func(t *rapid.T) {
			order, prefix := rapid.Permutation(steps).Draw(t, "steps"), rapid.SampledFrom([]string{"", "/s", "/r"}).Draw(t, "prefix")
			for _, sent := range rapid.SliceOfN(spellings, 5, 5).Draw(t, "paths") {
				d, read := table.Match("h", prefix+sent), sent
				for _, step := range order {
					if read = step(read); strings.HasPrefix(read+"/", "/a/b/") && read != "/a/b/open" && !d.Ambiguous && !isApplied(d) {
						t.Fatalf("%q passes %s, and an app reads it as %q", prefix+sent, setting, read)
					}
				}
			}
		})
	}
}

// TestAnotherPathToAFileOnlyRestricts: a path admits only the users whom both its own route and that of the file admit.
func TestAnotherPathToAFileOnlyRestricts(t *testing.T) {
	logins := []string{"anna:" + hash, "anna:" + strings.Replace(hash, "aa", "bb", 1), "ben:" + hash, "cleo:" + hash}
	nameOf := func(login string) string { return strings.Split(login, ":")[0] }
	admits := func(lines []string, path, login string) bool {
		users := new(httproute.NewTable(mustParse(t, strings.Join(lines, "\n"))).Match("h", path)).Users()
		return users == nil || slices.ContainsFunc(users, func(u httproute.User) bool {
			return !slices.ContainsFunc(u.Hashes, func(hash string) bool { return u.Name+":"+hash != login })
		})
	}
	rapid.Check(t, func(t *rapid.T) {
		route := func(pattern string) string {
			users := rapid.SliceOfNDistinct(rapid.SampledFrom(logins), 0, 3, nameOf).Draw(t, pattern)
			if len(users) == 0 {
				return pattern + " user=off"
			}
			return pattern + " user=" + strings.Join(users, " user=")
		}
		own := []string{route("/"), route("/a")}
		for _, pair := range []string{"/a/b /a/b.sql", "=/a/b /a/b/", "/a/index.html /a/", "=/index.html /"} {
			pattern, path, _ := strings.Cut(pair, " ")
			file := []string{route(pattern)}
			for _, login := range append(logins, "") {
				want := admits(own, path, login) && admits(file, strings.TrimPrefix(pattern, "="), login)
				if got := admits(slices.Concat(own, file), path, login); got != want {
					t.Fatalf("with %q and %q, %s admits %q: %t", own, file, path, login, got)
				}
			}
		}
	})
}
