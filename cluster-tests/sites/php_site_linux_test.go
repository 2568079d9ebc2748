package sites

import (
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

// phpScript notes its request in a journal, does what the query says, and prints its variables.
const phpScript = `<?php // the source
$top = dirname($_SERVER['DOCUMENT_ROOT']);
file_put_contents("$top/journal", $_SERVER['REQUEST_URI'] . "\n", FILE_APPEND);
if (isset($_GET['public'])) header('Cache-Control: public, max-age=600');
if (isset($_GET['status'])) http_response_code((int)$_GET['status']);
if (isset($_GET['log'])) error_log($_GET['log']);
if (isset($_GET['long'])) { echo str_repeat('x', 100000); flush(); }
while (isset($_GET['until']) && !file_exists("$top/$_GET[until]")) usleep(10000);
if (isset($_GET['die'])) posix_kill(getmypid(), 9);
foreach (array_filter($_SERVER, 'is_string') as $name => $value) echo "$name=$value;\n";
echo 'size=', strlen(file_get_contents('php://input')), ';';`

// phpSite has a POP with php-fpm, and one without.
type phpSite struct {
	dir       string
	fpm       *os.Process
	near, far *harness.POP
	pops      []*harness.POP
}

func startPHPSite(t *testing.T) *phpSite {
	needs.Declare(t, needs.Debian("php-fpm"))
	dir := socketDir(t)
	writeFiles(t, dir, map[string]string{"outside.php": phpScript, "current": "-> 1"})
	writeFiles(t, dir+"/1", map[string]string{
		"index.php": phpScript, "job.php": phpScript, "up/x/index.php": phpScript, ".git/a.php": phpScript, "job.php~": phpScript,
		"out.php": "-> ../outside.php", "text.txt": "-> job.php", "picture.php": "-> up/a.png", "up/a.png": "<?php echo 6 * 7, ' ran';",
		"a.css": "a style", "404.html": "a static page", "docs/index.html": "a manual"})
	m := harness.PlanMesh(t, 2, "EDGEPROXY_APP=web", "EDGEPROXY_FILE_ROOTS="+dir, "EDGEPROXY_SOCKET_ROOTS="+dir,
		"EDGEPROXY_TRUSTED_FORWARDERS=127.0.0.0/8", "EDGEPROXY_BACKEND_WAIT_SECS=30")
	m.Start(t)
	s := &phpSite{dir: dir, fpm: harness.StartFPM(t, "unix", dir+"/fpm"), near: m.POPs[0], far: m.POPs[1], pops: m.POPs}
	s.run(t, "service add web --website --mode tcp --cache")
	harness.ExpectOutput(t, s.near, s.addBackend(t, "web-1", "unix:"+dir+"/fpm"), "connected to php-fpm")
	awaitResponse(t, s.far, "GET /", "status 200")
	return s
}

// addBackend returns the command for another backend with the site's directory.
func (s *phpSite) addBackend(t *testing.T, id, fpm string) string {
	return fmt.Sprintf("backend add %s --app web --files %s/current --php %s --addr %s", id, s.dir, fpm, harness.FreeAddress(t))
}

func (s *phpSite) run(t *testing.T, command string) {
	t.Helper()
	s.near.MustRun(t, strings.Fields(command)...)
}

// expect is expectResponse at both POPs. No response has source, or a header that is meant for a POP.
func (s *phpSite) expect(t *testing.T, request string, words ...string) {
	t.Helper()
	for _, p := range s.pops {
		expectResponse(t, p, request, append(words, "!the source", "!Edgeproxy-")...)
	}
}

// awaitRuns waits until scripts have begun exactly so many requests with a text in their URL.
func (s *phpSite) awaitRuns(t *testing.T, text string, want int) {
	t.Helper()
	s.near.WaitFor(t, func() error {
		if journal, _ := os.ReadFile(s.dir + "/journal"); strings.Count(string(journal), text) != want {
			return fmt.Errorf("want %q %d times in:\n%s", text, want, journal)
		}
		return nil
	})
}
