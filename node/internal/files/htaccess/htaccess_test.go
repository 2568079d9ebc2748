package htaccess_test

import (
	"strings"
	"testing"

	"github.com/edgeproxy/edgeproxy/node/internal/files/htaccess"
)

// TestHtaccessAgreesWithApache in cluster-tests/sites has many more forms. To Apache, Closed and NeedsGuard look alike.

const (
	denial    = "Require all denied\n"
	allowlist = "Require ip 192.0.2.1\n"
	lookAhead = "<FilesMatch ^(?!b)>\n"
)

// pathOf parses the files of a text, which | separates. ¦ stands for that character in a pattern.
func pathOf(texts string) (path htaccess.Path) {
	for text := range strings.SplitSeq(texts, "|") {
		path = append(path, htaccess.Parse(strings.ReplaceAll(text, "¦", "|")))
	}
	return path
}

func TestDecide(t *testing.T) {
	for _, c := range []struct {
		texts string
		want  htaccess.Access
		by    int
	}{
		{"\ufeffDENY  from all # private\r\n", htaccess.Closed, 0},
		{"\ufeff<files 'a.*'>\r\n\tRequire \\\r\n all denied\r\n</FILES >\r\n", htaccess.Closed, 0},
		{"\ufeffExpiresActive On\r\n", htaccess.Open, 0},
		{"D\x00e\x00n\x00y\x00", htaccess.NotUnderstood, 0},
		{"Deny from all\nAllow from none", htaccess.Closed, 0},
		{"Deny from all\nAllow from 192.0.2.1", htaccess.NeedsGuard, 0},
		{"Order allow,deny\nAllow from 192.0.2.1\nDeny from all", htaccess.Closed, 0},
		{denial + "|" + allowlist, htaccess.NeedsGuard, 1},
		{"Deny from all|" + allowlist, htaccess.Closed, 0},
		{"Deny from all\nSatisfy any\nRequire valid-user", htaccess.NeedsGuard, 0},
		{"<RequireAll>\n" + allowlist + "Require not ip 192.0.2.2\n</RequireAll>", htaccess.NeedsGuard, 0},
		{"Deny from 192.0.2.1", htaccess.NotUnderstood, 0},
		{"Require not ip 192.0.2.1", htaccess.NotUnderstood, 0},
		{"Options -Indexes -FollowSymLinks", htaccess.NotUnderstood, 0},
		{"AddType application/x-httpd-php .txt", htaccess.NotUnderstood, 0},
		{"<FilesMatch ^x(?!y)¦txt$>\n" + denial + "</FilesMatch>", htaccess.Closed, 0},
		{"<IfVersion < 2.4>\nphp_flag engine off\n</IfVersion>", htaccess.Open, 0},
		{"Options Indexes", htaccess.NotUnderstood, 0},
		{"Options Indexes FollowSymLinks\nOptions +Indexes", htaccess.Open, 0},
		{"<Files a.txt> # dump\n" + denial + "</Files>", htaccess.Closed, 0},
		{"<Limit GET>\nRequire all granted\n</Limit>\n" + denial, htaccess.NotUnderstood, 0},
		{"<Files [>\n" + denial + "</Files>", htaccess.NotUnderstood, 0},
		{"<>\n<\n</\n</>", htaccess.NotUnderstood, 0},

		// What is not understood opens no more than it would if it applied.
		{denial + lookAhead + allowlist + "</FilesMatch>", htaccess.NeedsGuard, 0},
		{denial + lookAhead + "Require all granted\n</FilesMatch>|<Files a.txt>\n" + denial + "</Files>", htaccess.Closed, 1},
		{denial + "|<IfModule a>\nSatisfy any\nAllow from all\n</IfModule>", htaccess.NotUnderstood, 0},
		{denial + "|Require env a", htaccess.Closed, 0},

		// What 0.7 closes stays closed, unless Apache certainly serves it.
		{"<IfVersion ~ ^2>\n" + denial + "</IfVersion>", htaccess.Closed, 0},
		{"<IfVersion = 2.4.62>\n" + denial + "</IfVersion>", htaccess.Closed, 0},
		{"<IfModule !mod_access.c>\n" + denial + "</IfModule>", htaccess.Closed, 0},
		{allowlist + "|<IfModule mod_authz_groupfile.c>\n" + denial + "</IfModule>", htaccess.Closed, 1},
		{"<IfVersion < 2.4>\nDeny from all\n</IfVersion>\n<Files b>\n" + denial + "</Files>", htaccess.Closed, 0},
		{denial + "|Satisfy any", htaccess.Open, 0},
		{denial + "|Satisfy any\nRedirect /a /b", htaccess.Closed, 0},
	} {
		if got, by := pathOf(c.texts).Decide("a.txt"); got != c.want || got < htaccess.Open && by != c.by {
			t.Errorf("%q: got %d by file %d, want %d by file %d", c.texts, got, by, c.want, c.by)
		}
	}
}

func TestIgnoredLineIsTheFirst(t *testing.T) {
	if got := htaccess.Parse("# a\n\nOptions \\\n -Indexes\nRedirect /a /b\nDeny all").IgnoredLine(); got != 5 {
		t.Errorf("got line %d", got)
	}
}

func TestLimitForGetIsObeyed(t *testing.T) {
	if f := htaccess.Parse("<Limit GET POST>\nRequire valid-user\n</Limit>"); f.IgnoredLine() != 0 || !f.NeedsGuard() {
		t.Errorf("line %d is ignored, and the file needs a guard: %t", f.IgnoredLine(), f.NeedsGuard())
	}
}

func TestPatternsOfAFileHaveABudget(t *testing.T) {
	section := func(pattern string) string { return "<FilesMatch " + pattern + ">\n" + denial + "</FilesMatch>\n" }
	for name, excess := range map[string]string{
		"repeats":  section(strings.Repeat("b{999}", 100)),
		"classes":  section(`^\pL{900}`),
		"length":   section(strings.Repeat("b", 6000)),
		"sections": strings.Repeat(section("b{99}"), 1000),
	} {
		f := htaccess.Parse(section(`\.sql$`) + excess)
		before, _ := htaccess.Path{f}.Decide("a.sql")
		after, _ := htaccess.Path{f}.Decide("a.txt")
		if before != htaccess.Closed || after != htaccess.NotUnderstood || f.Size() > 1<<20 {
			t.Errorf("%s: got %d and %d, with %d bytes", name, before, after, f.Size())
		}
	}
	if f := htaccess.Parse(strings.Repeat(section(`(?i)\.(php[0-9]?|phtml|sql|log|bak)$`), 50)); f.IgnoredLine() != 0 || f.Size() < 100<<10 {
		t.Errorf("usual patterns: line %d is ignored, with %d bytes", f.IgnoredLine(), f.Size())
	}
}

func FuzzClosedDirectoryHasNoOpenName(f *testing.F) {
	f.Add(denial+"|<Files *>\nDeny from all\n</Files>", "a")
	f.Add("Deny from all\nSatisfy any\n<Files a>\nRequire all granted\n</Files>", "a")
	f.Add(denial+"<Files a>\nSatisfy any\nDeny from all\nAllow from 192.0.2.1\n</Files>", "a")
	f.Fuzz(func(t *testing.T, texts, name string) {
		path := pathOf(texts)
		if access, _ := path.Decide(name); path.IsClosed() && access != htaccess.Closed {
			t.Errorf("the directory is closed, but %q gets %d", name, access)
		}
	})
}
