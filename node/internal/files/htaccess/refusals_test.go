package htaccess_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/edgeproxy/edgeproxy/node/internal/files/htaccess"
)

const (
	on        = "RewriteEngine On\n"
	noDumps   = "RewriteRule \\.sql$ - [F]\n"
	ifMissing = "RewriteCond %{REQUEST_FILENAME} !-f\n"
	ifAgent   = "RewriteCond %{HTTP_USER_AGENT} bot\n"
)

// isRefused applies the files of /, /a/ and /a/b/ to a path. A ? before it says that it is missing, and a + that it is implied.
func isRefused(path htaccess.Path, request string) bool {
	target := htaccess.Named
	switch {
	case request[0] == '?':
		target = htaccess.Missing
	case request[0] == '+':
		target = htaccess.Implied
	case strings.HasSuffix(request, "/"):
		target = htaccess.Directory
	}
	line, _ := path.Refuses(strings.TrimLeft(request, "?+"), target, []string{"/", "/a/", "/a/b/"})
	return line > 0
}

func TestRefusingRewritesAndRedirects(t *testing.T) {
	for name, c := range map[string]struct {
		texts, refused, served string
		named                  int // the line of the outermost file, as that of the top
	}{
		"F":                         {on + noDumps, "/x.sql /a/x.sql ?/x.sql", "/x.SQL /x.sql.txt", 0},
		"other flags":               {on + "RewriteRule ^g - [nocase,gone]\nRewriteRule ^r - [R=503,L]\nRewriteRule ^m /n [R=301]", "/G /r", "/m", 0},
		"quotes and spaces":         {on + "RewriteRule \"^a b\" - \"[F]\" # note\nRewriteRule ^c\\ d - [F]", "/a_b /c_d", "/a /c", 0},
		"negation":                  {on + "RewriteRule !\\.png$ - [F]", "/x.txt", "/x.png", 0},
		"no engine":                 {noDumps, "", "/x.sql", 0},
		"engine after the rule":     {noDumps + on, "/x.sql", "", 0},
		"engine above":              {on + "|RewriteRule ^x - [F]", "/a/x", "/a/a/x", 0},
		"engine off below":          {on + "|RewriteEngine Off|" + noDumps, "", "/a/b/x.sql", 0},
		"inner rewrites":            {on + noDumps + "|RewriteBase /a", "", "/a/x.sql", 0},
		"inner file without any":    {on + noDumps + "|Options -Indexes", "/a/x.sql", "", 0},
		"inner rewrites in doubt":   {on + noDumps + "|<IfModule other>\n" + on + "</IfModule>", "/a/x.sql", "", 0},
		"with the module":           {"<IfModule mod_rewrite.c>\n" + on + noDumps + "</IfModule>", "/x.sql", "", 0},
		"without the module":        {"<IfModule !mod_rewrite.c>\nRedirectMatch 403 .\n</IfModule>", "", "/x", 0},
		"with another module":       {on + "<IfModule other>\n" + noDumps + "</IfModule>", "", "/x.sql", 3},
		"for some methods":          {"<Limit GET>\nRedirect 403 /x\n</Limit>", "", "/x", 2},
		"condition":                 {on + ifAgent + "RewriteRule . - [F]\n" + noDumps, "/x.sql", "/x", 3},
		"chain":                     {on + "RewriteRule ^a - [C]\n" + noDumps + "RewriteRule ^y - [F]", "/y", "/x.sql", 3},
		"exemption":                 {on + "RewriteRule ^a/ - [L]\nRewriteRule . - [E=A:1]\n" + noDumps, "/x.sql", "/a/x.sql", 0},
		"exemption after it":        {on + noDumps + ifAgent + "RewriteRule . - [L]", "/x.sql", "", 0},
		"conditional exemption":     {on + ifAgent + "RewriteRule ^a/ - [L]\n" + noDumps, "/x.sql", "/a/x.sql", 4},
		"conditional target":        {on + ifAgent + "RewriteRule . bot.php [L]\n" + noDumps, "/x.sql", "?/x.sql", 4},
		"front controller":          {on + ifMissing + "RewriteRule . index.php [L]\nRewriteRule ^p - [F]", "/p", "?/p /p/", 0},
		"front without directories": {on + ifMissing + "RewriteCond %{REQUEST_FILENAME} !-d\nRewriteRule . index.php [L]\nRewriteRule ^p - [F]", "/p/", "?/p", 0},
		"target without L":          {on + "RewriteRule ^a/ b\n" + noDumps, "/a/x.sql", "?/a/x.sql", 0},
		"redirect to HTTPS":         {on + "RewriteCond %{HTTPS} off\nRewriteRule ^ https://example.com/ [L]\n" + noDumps, "/x.sql ?/x.sql", "", 0},
		"skip":                      {on + "RewriteRule !^a/ - [S=2]\nRewriteRule . - [E=A:1]\nRewriteRule x - [F]\n" + noDumps, "/a/x /x.sql", "/x", 0},
		"conditional skip":          {on + ifAgent + "RewriteRule . - [S=1]\nRewriteRule x - [F]\n" + noDumps, "/x.sql", "/x", 4},
		"END":                       {on + "RewriteRule \\.php$ - [F]\nRewriteRule ^ index.php [END]", "/index.php +/a/index.php", "+/index.php", 0},
		"no END":                    {on + "RewriteRule \\.php$ - [F]\nRewriteRule ^ index.php [L,E=backend]", "+/index.php", "", 0},
		"status for an index":       {on + "RewriteRule \\.php$ - [R=404]", "/a/index.php", "+/a/index.php", 0},
		"lookahead in a refusal":    {on + "RewriteRule ^(a(?!(b¦c))¦x) - [F]", "/x", "/ab /ad", 2},
		"negated lookahead":         {on + "RewriteRule !^a(?!b) - [F]", "/x", "/ab /ad", 2},
		"no lookahead":              {on + "RewriteRule ^\\(?!a[(?!)] - [F]", "/!a?", "", 0},
		"lookahead in an exemption": {on + "RewriteRule ^a/(?!b) - [L]\n" + noDumps, "/x.sql", "/a/x.sql /a/b.sql", 3},
		"unreadable exemption":      {on + "RewriteRule ^(a)\\1 - [L]\n" + noDumps, "", "/x.sql", 3},
		"unreadable with a target":  {on + "RewriteRule ^(a)\\1 b [L]\n" + noDumps, "/x.sql", "?/x.sql", 3},
		"Redirect":                  {"Redirect gone /x\nRedirect 404 /y/\nRedirect 301 /z /", "/x /x/1 /y/ ?/y/1", "/xy /y /z", 0},
		"RedirectMatch":             {"RedirectMatch 404 ^/a/x|" + on + "RewriteRule . - [L]", "/a/x", "/a/y", 0},
		"Redirect without a path":   {"Redirect 403", "", "/x", 1},
		"rules for subdirectories":  {"RewriteOptions InheritDown", "", "/x", 1},
	} {
		path := pathOf(c.texts)
		for requests, want := range map[string]bool{c.refused: true, c.served: false} {
			for request := range strings.FieldsSeq(requests) {
				if isRefused(path, strings.ReplaceAll(request, "_", " ")) != want {
					t.Errorf("%s: %s is refused: %t", name, request, !want)
				}
			}
		}
		if got := path[0].AsTop().IgnoredLine(); got != c.named {
			t.Errorf("%s: line %d is named, want %d", name, got, c.named)
		}
	}
}

func TestLongListsTurnNoRefusalOff(t *testing.T) {
	for format, isNamed := range map[string]bool{
		"Redirect 410 /old-%d\n":                    false,
		"RedirectMatch 301 ^/old-%d$ /\n":           false,
		"RewriteRule ^old-%d$ / [R=301,L]\n":        false,
		"RewriteRule ^old-%d$ index.php [L]\n":      true,
		"Deny from 2001:db8::%x\n":                  true,
		"<Files old-%d>\nFileETag None\n</Files>\n": false,
	} {
		var list strings.Builder
		for i := range 1000 {
			fmt.Fprintf(&list, format, i)
		}
		top := htaccess.Parse(on + list.String() + noDumps + "<FilesMatch \\.log$>\n" + denial + "</FilesMatch>").AsTop()
		access, _ := htaccess.Path{top}.Decide("x.log")
		if !isRefused(htaccess.Path{top}, "/x.sql") || access != htaccess.Closed || isNamed != (top.IgnoredLine() > 0) {
			t.Errorf("after %q: the log gets %d, and line %d is named", format, access, top.IgnoredLine())
		}
	}
	gone := htaccess.Parse(on + strings.Repeat("RewriteRule ^old-page$ - [G]\n", 1000) + "<FilesMatch \\.log$>\n" + denial + "</FilesMatch>")
	if access, _ := (htaccess.Path{gone}).Decide("x.log"); access != htaccess.Closed || gone.AsTop().IgnoredLine() == 0 {
		t.Errorf("after too many refusals, the log gets %d, and line %d is named", access, gone.AsTop().IgnoredLine())
	}
}

func TestTopFileNamesOnlyItsRefusals(t *testing.T) {
	for text, want := range map[string]int{
		"php_value memory_limit 1G\nRemoveHandler .php\nRedirect /a /b\nOptions Indexes": 0,
		"<IfModule other>\nOrder allow,deny\nAllow from all\n</IfModule>":                0,
		"<IfModule other>\n" + allowlist + "</IfModule>":                                 2,
		lookAhead + "Order allow,deny\n</FilesMatch>":                                    2,
		"php_value memory_limit 1G\nDeny from 192.0.2.1":                                 2,
		"Require valid-user\n<If hook>\nRequire all granted\n</If>":                      3,
		"Require valid-user\n<Limit OPTIONS>\nSatisfy any\n</Limit>":                     3,
		denial + lookAhead + "Require all granted\n</FilesMatch>":                        3,
	} {
		if got := htaccess.Parse(text).AsTop().IgnoredLine(); got != want {
			t.Errorf("%q: line %d is named, want %d", text, got, want)
		}
	}
}

func TestTopFileAndSubdirectories(t *testing.T) {
	for texts, want := range map[string]htaccess.Access{
		"php_value memory_limit 1G|" + denial + "|Satisfy any":                      htaccess.Open,
		"<IfModule !mod_authz_core.c>\nDeny from all\n</IfModule>|Redirect /a /b":   htaccess.NotUnderstood,
		lookAhead + "Require all granted\n</FilesMatch>|" + allowlist:               htaccess.NeedsGuard,
		"<Limit OPTIONS>\nSatisfy any\n</Limit>|" + allowlist:                       htaccess.NeedsGuard,
		"<If hook>\nSatisfy any\n</If>|<Files a.txt>\n" + denial + "</Files>":       htaccess.Closed,
		"Satisfy any\nDeny from all\nAllow from env=hook\nRequire user a|" + denial: htaccess.Closed,
	} {
		path := pathOf(texts)
		path[0] = path[0].AsTop()
		if got, _ := path.Decide("a.txt"); got != want {
			t.Errorf("%q: got %d, want %d", texts, got, want)
		}
	}
}

func TestLastLineAboutPHPWins(t *testing.T) {
	const off = "php_flag engine off\n"
	for texts, want := range map[string]bool{
		off: true,
		"<IfModule mod_php7.c>\nphp_value engine 0\n</IfModule>":      true,
		"RemoveHandler .phtml .php":                                   true,
		"AddHandler cgi-script .php .pl":                              true,
		"AddType application/x-httpd-php-source php":                  true,
		"<Files *.php>\nSetHandler None\n</Files>|php_flag engine on": true,
		off + "AddHandler application/x-httpd-php .html":              true,
		off + "|Options -Indexes":                                     true,

		"RemoveHandler .php5":                                               false,
		"<Files b.php>\nSetHandler None\n</Files>":                          false,
		"<If false>\n" + off + "</If>":                                      false,
		off + "|php_flag engine on":                                         false,
		"<IfModule php_module>\n" + off + "</IfModule>\nphp_flag engine On": false,
		"RemoveHandler .php\nAddHandler application/x-httpd-php82 .php":     false,
		off + "<Files a.php>\nSetHandler proxy:fcgi://localhost\n</Files>":  false,
	} {
		if line, _ := pathOf(texts).StopsScript("a.php"); want != (line > 0) {
			t.Errorf("%q: line %d stops the script", texts, line)
		}
	}
}
