package sites

import (
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"slices"
	"strings"
	"testing"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

// htaccessForm is an entry of testdata/htaccess.txt.
type htaccessForm struct {
	title    string
	top, dir string            // of the form, and of its last .htaccess
	files    map[string]string // its .htaccess files
}

func readForms(t *testing.T) (all []htaccessForm) {
	text, err := os.ReadFile("testdata/htaccess.txt")
	if err != nil {
		t.Fatal(err)
	}
	for i, entry := range strings.Split(string(text), "\n== ")[1:] {
		title, rules, _ := strings.Cut(entry, "\n")
		if i%2 == 1 {
			rules = strings.ReplaceAll(rules, "\n", "\r\n")
		}
		f := htaccessForm{title: title, top: fmt.Sprintf("form%03d/", i), files: map[string]string{}}
		for depth, part := range strings.Split(rules, "\n--") {
			f.dir = f.top + strings.Repeat("sub/", depth)
			f.files[f.dir+".htaccess"] = part + "\n"
		}
		all = append(all, f)
	}
	return all
}

// startApache serves a directory with the modules that Debian enables, and those for rewrites and headers.
func startApache(t *testing.T, root string) (addr string) {
	addr, dir := harness.FreeAddress(t), t.TempDir()
	config := fmt.Sprintf("ServerName localhost\nListen %s\nPidFile %s/pid\nErrorLog /dev/null\nUser www-data\nGroup www-data\nDocumentRoot %s\n", addr, dir, root)
	for _, m := range strings.Fields("mpm_event access_compat alias auth_basic authn_core authn_file authz_core authz_groupfile authz_host authz_user dir expires headers mime rewrite setenvif") {
		config += fmt.Sprintf("LoadModule %s_module /usr/lib/apache2/modules/mod_%[1]s.so\n", m)
	}
	config += fmt.Sprintf("TypesConfig /dev/null\nAcceptPathInfo On\nFallbackResource /index.php\n<Directory %s>\nAllowOverride All\nRequire all granted\n</Directory>\n", root)
	writeFiles(t, dir, map[string]string{"conf": config})
	harness.StartServer(t, exec.Command("/usr/sbin/apache2", "-D", "FOREGROUND", "-f", dir+"/conf"))
	harness.Eventually(t, harness.WaitTimeout, func() error {
		conn, err := net.Dial("tcp", addr)
		if err != nil {
			return err
		}
		return conn.Close()
	})
	return addr
}

// servedRequests returns the requests, each "METHOD NAME" in a directory, for which a server gives a stranger 200.
func servedRequests(t *testing.T, addr, dir string, requests []string) (served []string) {
	for _, request := range requests {
		method, name, _ := strings.Cut(request, " ")
		r, err := http.NewRequest(method, "http://"+addr+"/"+dir+name, nil)
		if err != nil {
			t.Fatal(err)
		}
		res, err := http.DefaultClient.Do(r)
		if err != nil {
			t.Fatal(err)
		}
		_, _ = io.Copy(io.Discard, res.Body) // only to keep the connection
		res.Body.Close()
		if res.StatusCode == http.StatusOK {
			served = append(served, request)
		}
	}
	return served
}

// compare requests the files beside the form's last .htaccess and below it, and paths for the front controller.
func (f htaccessForm) compare(t *testing.T, apache, pop string) {
	requests := []string{"GET ", "GET run.php/logo.png", "POST run.php", "HEAD data.sql", "GET below/"}
	for _, name := range formFiles {
		requests = append(requests, "GET "+name, "GET below/"+name)
	}
	missing := []string{"GET page", "POST page/data.sql", "GET old.sql"}
	byApache, byPOP := servedRequests(t, apache, f.dir, slices.Concat(requests, missing)), servedRequests(t, pop, f.dir, slices.Concat(requests, missing))
	servesMore := slices.ContainsFunc(byPOP, func(request string) bool {
		isOnlyDenied := slices.Contains(missing, request) && !f.has("[guard]") // a denial does not close the front controller
		return !slices.Contains(byApache, request) && !isOnlyDenied
	})
	servesLess := slices.ContainsFunc(byApache, func(request string) bool { return !slices.Contains(byPOP, request) })
	if servesMore && !f.has("[named]") || servesLess != f.has("[hides]") {
		t.Errorf("%s: Apache serves %q, and the POP %q", f.title, byApache, byPOP)
	}
}

func (f htaccessForm) has(mark string) bool { return strings.Contains(f.title, mark) }

var formFiles = []string{"data.sql", "logo.png", "my notes.txt", "index.html", "run.php"}

func TestHtaccessAgreesWithApache(t *testing.T) {
	needs.Declare(t, needs.Debian("apache2-bin", "php-fpm"))
	dir := socketDir(t)
	if err := os.Chmod(dir, 0o755); err != nil { // for Apache's user
		t.Fatal(err)
	}
	harness.StartFPM(t, "unix", dir+"/fpm")
	p := harness.NewMesh(t, 1, "EDGEPROXY_APP=web", "EDGEPROXY_FILE_ROOTS="+dir, "EDGEPROXY_SOCKET_ROOTS="+dir).POPs[0]
	harness.MustRunAt(t, p, "service add web --http --mode tcp")
	const maxNamed = 20 // in one message, so each site gets no more forms
	for forms := range slices.Chunk(readForms(t), maxNamed) {
		id := strings.TrimSuffix(forms[0].top, "/")
		passed := t.Run(id, func(t *testing.T) {
			site := dir + "/site" + strings.TrimPrefix(id, "form")
			writeFiles(t, site, map[string]string{"index.php": "front", id + ".txt": "ready"})
			for _, f := range forms {
				writeFiles(t, site, f.files)
				for _, name := range formFiles {
					writeFiles(t, site, map[string]string{f.dir + name: "text", f.dir + "below/" + name: "text"})
				}
			}
			apache := startApache(t, site)
			_, _, survey := p.Run(t, "backend", "add", "web-1", "--app", "web", "--files", site, "--php", "unix:"+dir+"/fpm", "--addr", harness.FreeAddress(t))
			defer harness.MustRunAt(t, p, "backend remove web-1")
			awaitResponse(t, p, "GET /"+id+".txt", "status 200", "ready")
			for _, f := range forms {
				f.compare(t, apache, p.Listen)
			}
			advice := fmt.Sprint(p.Status(t).Advice)
			for _, f := range forms {
				if strings.Contains(advice, f.top) != f.has("[named]") || f.has("[named]") && !strings.Contains(survey, f.top) {
					t.Errorf("%s is %s\nstatus: %s\nbackend add: %s", f.title, f.top, advice, survey)
				}
			}
		})
		if !passed { // its backend may be left
			return
		}
	}
}
