package sites

import (
	"context"
	"fmt"
	"io"
	"strings"
	"sync"
	"syscall"
	"testing"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
	"golang.org/x/crypto/bcrypt"
)

func TestPHPRequestReachesItsScriptOrFile(t *testing.T) {
	s := startPHPSite(t)
	const front = "SCRIPT_NAME=/index.php;"
	for request, words := range map[string][]string{
		"GET /a%20b?c":                    {front, "REQUEST_URI=/a%20b?c;", "SCRIPT_FILENAME=" + s.dir + "/1/index.php;", "!HTTPS"},
		"MOVE /job.php/.a%20b/c.php":      {"SCRIPT_NAME=/job.php;", "PATH_INFO=/.a b/c.php;"},
		"GET /up//x/":                     {"SCRIPT_NAME=/up/x/index.php;"},
		"GET /up/x?a":                     {"Location: ./x/?a"},
		"GET /docs/":                      {"a manual"},
		"GET /404":                        {front},
		"GET /a.css Range:bytes=2-":       {"status 206"},
		"GET /a.css Range:bytes=0-1,3-4":  {"status 200", "a style"},
		"HEAD /?long":                     {"status 200"},
		"GET /?status=204":                {"status 204"},
		"GET /up/a.png/b.php":             {front},
		"GET /picture.php":                {"status 404"},
		"GET /out.php":                    {"status 404"},
		"GET /../outside.php":             {"status 404"},
		"GET /../missing":                 {"status 404"},
		"GET /.git/a.php":                 {"status 404"},
		"GET /job.php~":                   {"status 404"},
		"GET /text.txt":                   {"status 404"},
		"GET / X_A:1 X.A:1 Proxy:a":       {front, "!HTTP_X_A", "!HTTP_PROXY"},
		"GET / X-Forwarded-Proto:https":   {"HTTPS=on;"},
		"GET / X-Forwarded-For:192.0.2.7": {"REMOTE_ADDR=192.0.2.7;"},
	} {
		s.expect(t, request, words...)
	}
	withoutLength := func(size int) io.Reader { return io.MultiReader(strings.NewReader(strings.Repeat("x", size))) }
	for _, p := range s.pops {
		for _, size := range []int{5, 2 << 20} {
			harness.ExpectWords(t, sendTo(t.Context(), p, "PUT /?long", withoutLength(size)), fmt.Sprintf("size=%d;", size))
		}
	}
	s.run(t, "route set web /blog --to web --strip")
	s.expect(t, "GET /blog?a", "Location: ./blog/?a")
	s.expect(t, "GET /blog/post", "SCRIPT_NAME=/blog/index.php;", "REQUEST_URI=/blog/post;")

	s.expect(t, "GET /?log=a-notice", "!PHP message")
	s.near.WaitFor(t, func() error { return s.near.Log.CheckLine("PHP reports an error", "a-notice") })
	harness.ExpectOutput(t, s.near, "service set web --buffer=false", "cut upload")
	harness.ExpectWords(t, sendTo(t.Context(), s.near, "PUT /", withoutLength(5)), "status 411", "--buffer")
}

func TestPHPIsAnApp(t *testing.T) {
	s, addr := startPHPSite(t), harness.FreeAddress(t)
	harness.StartFPM(t, "tcp", addr)
	s.run(t, s.addBackend(t, "web-2", addr))
	s.expect(t, "GET /gone?status=404 Accept:text/html", "status 404", "HTTP_ACCEPT=text/html;")
	s.awaitRuns(t, "/gone", len(s.pops))

	s.run(t, "backend remove web-1")
	s.expect(t, "GET /me?public Cookie:user=ann", "user=ann")
	s.expect(t, "GET /me?public", "status 200", "!user=ann")
	for _, p := range s.pops {
		awaitResponse(t, p, "GET /?public&long", "; hit", "size=0;")
	}
	s.run(t, "route set web /*.css --response-header Cache-Control:public,max-age=600")
	s.expect(t, "GET /me/x.css", "status 200", "!max-age=600")
	s.expect(t, "GET /a.css", "max-age=600")
	s.expect(t, "GET /a.css?new Cookie:user=ann If-None-Match:*", "status 304", "!Cache-Control: ")
	s.run(t, "service set web --affinity-cookie")
	s.expect(t, "GET /", "Set-Cookie")

	hash, _ := bcrypt.GenerateFromPassword([]byte("secret"), bcrypt.MinCost) // the cost is valid
	s.run(t, "route set web /up/x/index.php --force --user team:"+string(hash))
	s.expect(t, "GET /up/x/", "status 401")
	s.run(t, "route set web /index.php --force --user team:"+string(hash))
	s.expect(t, "GET /post", "status 403")
	s.expect(t, "GET /a.css", "a style")
}

func TestEndingsGuardTheScriptThatAPathImplies(t *testing.T) {
	s := startPHPSite(t)
	const office = " X-Forwarded-For:192.0.2.7"
	s.run(t, "route set web /up/*.php --allow 192.0.2.0/24")
	for _, p := range s.pops {
		awaitResponse(t, p, "GET /up/x/?public"+office, "; hit", "private")
	}
	s.expect(t, "GET /up/x/?public", "status 403")
	s.expect(t, "POST /up/x/?closed", "status 403")
	s.expect(t, "GET /up/missing/", "SCRIPT_NAME=/index.php;", "!private")

	s.run(t, "route remove web /up/*.php")
	s.run(t, "route set web /*.php,html --status 410")
	for _, path := range []string{"/up/x/?public", "/up/x/?closed", "//up/%78//?closed", "/job.php/a?closed", "/docs/"} {
		s.expect(t, "GET "+path, "status 410")
	}
	for _, path := range []string{"/", "/post/", "/up/", "/up/x%2F"} {
		s.expect(t, "GET "+path, "SCRIPT_NAME=/index.php;")
	}
	s.run(t, "route set web =/up/x/index.php --to web")
	writeFiles(t, s.dir+"/1", map[string]string{"up/X/index.php": phpScript})
	s.expect(t, "GET /up/X/?closed", "!status 200")
	s.expect(t, "GET /up/x/", "SCRIPT_NAME=/up/x/index.php;")

	s.run(t, "route set web /*.php --allow 192.0.2.0/24")
	s.expect(t, "GET /post?closed", "status 403")
	s.expect(t, "GET /post"+office, "status 200")
	s.expect(t, "GET /a.css", "a style")
	s.awaitRuns(t, "closed", 0)
}

func TestFolderHasItsOwnFrontController(t *testing.T) {
	s := startPHPSite(t)
	const front, office = "SCRIPT_NAME=/up/x/index.php;", " X-Forwarded-For:192.0.2.7"
	s.run(t, "route set web /shop --if-missing /up/x/index.php")
	s.expect(t, "GET /shop/orders/7?a", front, "REQUEST_URI=/shop/orders/7?a;", "!EDGEPROXY_FRONT")
	s.expect(t, "POST /shop/login", front)
	s.expect(t, "GET /shop/gone?status=404", "status 404", "REQUEST_URI=/shop/gone")
	s.expect(t, "GET /post Edgeproxy-Front:/job.php", "SCRIPT_NAME=/index.php;")

	for _, p := range s.pops {
		awaitResponse(t, p, "GET /shop/a?public", "; hit", front)
	}
	s.run(t, "route set web /up --allow 192.0.2.0/24")
	s.expect(t, "GET /shop/a?public", "status 403")
	s.expect(t, "POST /shop/a?closed", "status 403")
	s.expect(t, "GET /shop/a?public"+office, front, "private")
	s.awaitRuns(t, "closed", 0)

	s.run(t, "route set web /shop --if-missing /job.php")
	s.expect(t, "GET /shop/a?public", "SCRIPT_NAME=/job.php;")
}

func TestDeadWorkerGivesNoCompleteResponse(t *testing.T) {
	s := startPHPSite(t)
	s.expect(t, "POST /early?die", "status 502")
	s.awaitRuns(t, "/early", len(s.pops))
	for range 2 { // nor does the cache
		s.expect(t, "GET /?public&long&die", "broken")
	}
}

func TestWaitingRequestsSurviveAReloadAndARestartOfPHP(t *testing.T) {
	s := startPHPSite(t)
	for _, signal := range []syscall.Signal{syscall.SIGUSR2, syscall.SIGTERM} {
		var clients sync.WaitGroup
		running, waiting := fmt.Sprintf("/running-%d", signal), fmt.Sprintf("/waiting-%d", signal)
		clients.Go(func() { expectResponse(t, s.near, "POST "+running+"?until=never", "status 502") })
		s.awaitRuns(t, running, 1)
		for _, p := range s.pops {
			clients.Go(func() {
				harness.ExpectWords(t, sendTo(t.Context(), p, "POST "+waiting, strings.NewReader("abc")), "size=3;")
			})
		}
		s.near.WaitFor(t, func() error { return s.near.CheckConnections("web-1", 3) })
		if err := s.fpm.Signal(signal); err != nil {
			t.Error(err)
		}
		if signal == syscall.SIGTERM {
			s.near.WaitFor(t, func() error { return s.near.Log.CheckLine("php-fpm: the socket does not exist") })
			harness.StartFPM(t, "unix", s.dir+"/fpm")
		}
		clients.Wait()
		s.awaitRuns(t, waiting, len(s.pops))
	}
}

func TestUploadThatIsCancelledWhileItWaitsNeverRuns(t *testing.T) {
	s := startPHPSite(t)
	awaitConnections := func(n int64) { s.near.WaitFor(t, func() error { return s.near.CheckConnections("web-1", n) }) }
	go sendTo(t.Context(), s.near, "GET /busy?until=free", nil)
	s.awaitRuns(t, "/busy", 1)
	ctx, leave := context.WithCancel(t.Context())
	go sendTo(ctx, s.near, "PUT /cancelled", strings.NewReader("abc"))
	awaitConnections(2)
	leave()
	awaitConnections(1)
	for _, p := range s.pops {
		ctx, leave := context.WithCancel(t.Context())
		go sendTo(ctx, p, "PUT /cancelled", longUpload())
		awaitConnections(2)
		leave()
		awaitConnections(1)
	}
	writeFiles(t, s.dir, map[string]string{"free": ""})
	s.expect(t, "GET /later", "status 200")
	s.awaitRuns(t, "/cancelled", 0)
}

func TestPHPSiteHidesWhatItsOwnerHasClosed(t *testing.T) {
	s := startPHPSite(t)
	writeFiles(t, s.dir+"/1", map[string]string{"docs/.htaccess": "Require all denied", "up/.htaccess": "Deny from 203.0.113.9"})
	waitForOutput(t, s.near, "backend set web-1 --php unix:"+s.dir+"/fpm", "out.php", "php_link_roots", "up/.htaccess")
	s.expect(t, "GET /docs/", "status 404")

	s.run(t, "route set web / --allow 192.0.2.0/24")
	s.run(t, "route set web /up/thumbs --allow off")
	harness.ExpectOutput(t, s.near, "route set web /up --allow off", "WordPress")
	awaitResponse(t, s.far, "GET /up/a.png", "status 200")
	s.expect(t, "GET /up/a.png", "status 200")
	s.expect(t, "GET /up/b.png?closed", "status 404")
	s.expect(t, "GET /up/thumbs/b.png", "SCRIPT_NAME=/index.php;", "!OPENED")
	s.awaitRuns(t, "closed", 0)
}

func TestScriptGoesOnAfterItsResponse(t *testing.T) {
	s := startPHPSite(t)
	writeFiles(t, s.dir+"/1", map[string]string{"hook.php": `<?php $top = dirname(__DIR__);
header('Content-Length: 2'); echo 'ok'; while (ob_get_level()) ob_end_flush(); flush();
while (!file_exists("$top/$_GET[until]")) usleep(10000);
for ($i = 0; $i < 10; $i++) { echo 'more'; flush(); usleep(10000); }
file_put_contents("$top/journal", "finished\n", FILE_APPEND);`})
	for i, p := range s.pops {
		expectResponse(t, p, "POST /hook.php?until="+p.Node, "status 200")
		writeFiles(t, s.dir, map[string]string{p.Node: ""})
		s.awaitRuns(t, "finished", i+1)
	}
}

func TestCancelledScriptKeepsItsSlot(t *testing.T) {
	s := startPHPSite(t)
	s.run(t, "backend set web-1 --hard 4")
	for _, p := range s.pops {
		ctx, leave := context.WithCancel(t.Context())
		go sendTo(ctx, p, "POST /left-"+p.Node+"?until="+p.Node, nil)
		s.awaitRuns(t, "/left-"+p.Node, 1)
		leave()
		p.WaitFor(t, func() error {
			if text := p.MustRun(t, "requests", "--status", "499", "--json"); !strings.Contains(text, "/left-"+p.Node) {
				return fmt.Errorf("the request has not ended: %s", text)
			}
			return nil
		})
		s.expect(t, "GET /a.css", "a style")
		p.WaitFor(t, func() error { return p.CheckConnections("web-1", 1) })
		writeFiles(t, s.dir, map[string]string{p.Node: ""})
		p.WaitFor(t, func() error { return p.CheckConnections("web-1", 0) })
	}
}

func TestMistakesWithPHP(t *testing.T) {
	needs.Declare(t, needs.Time)
	dir, listen := socketDir(t), harness.FreeAddress(t)
	p := harness.NewMesh(t, 1, "EDGEPROXY_APP=web", "EDGEPROXY_FILE_ROOTS="+dir, "EDGEPROXY_SOCKET_ROOTS="+dir+"/fpm", "EDGEPROXY_BACKEND_WAIT_SECS=0").POPs[0]
	harness.MustRunAt(t, p, "service add db --listen %s", harness.FreeAddress(t))
	addr := harness.FreeAddress(t)
	for settings, want := range map[string]string{
		"app=web php=unix:DIR/fpm":                    "needs --files",
		"app=web php=unix:DIR/fpm files=DIR spa=true": "--spa",
		"app=db php=unix:DIR/fpm files=DIR":           "--website",
		"app=web php=unix:DIR/other files=DIR":        "socket_roots",
		"app=web php=DIR/fpm files=DIR":               "unix:/run/php",
	} {
		settings = "addr=" + addr + " " + strings.ReplaceAll(settings, "DIR", dir)
		harness.ExpectExit(t, p, "backend add a --"+strings.ReplaceAll(settings, " ", " --"), 2, "--php", want)
		writeFiles(t, dir, map[string]string{"mesh.yaml": "backends: {a: {" + strings.NewReplacer(" ", ", ", "=", ": ").Replace(settings) + "}}"})
		harness.ExpectExit(t, p, "apply "+dir+"/mesh.yaml", 2, "line 1", want)
	}
	harness.ExpectOutput(t, p, fmt.Sprintf("backend add a --app web --addr %s --files %s --php unix:%[2]s/fpm", addr, dir), "does not exist", ", down")
	expectResponse(t, p, "GET /mesh.yaml", "broken") // a TCP client
	p.WaitFor(t, func() error { return p.CheckVerdicts("a", false, 1) })
	harness.MustRunAt(t, p, "service add web --website --mode tcp --listen %s", listen)
	for _, command := range []string{"backend list", "service show web", "export --short"} {
		harness.ExpectOutput(t, p, command, "unix:"+dir+"/fpm")
	}
	harness.MustRunAt(t, p, "route set web /up/*.php --status 410")
	harness.ExpectOutput(t, p, "explain --url http://"+listen+"/up/x/", "php-fpm at", "/up/x/index.php exists")
	harness.ExpectOutput(t, p, "route set web /blog/index.php --status 410", "also closes /blog/")
	_, _, advice := p.Run(t, "check", "--db", p.DB, "--php-link-roots", dir+"/typo")
	harness.ExpectWords(t, advice, "also closes /blog/", dir+"/typo")
	writeFiles(t, dir, map[string]string{"index.php": "-> " + t.TempDir()})
	harness.ExpectOutput(t, p, "explain --url http://"+listen+"/post", "php_link_roots")
	harness.WaitForWarning(t, p, true, "index.php does not run", "php_link_roots")
	harness.ExpectExit(t, p, "service add shop --website", 2, `"*"`)
	_, _, stderr := p.Run(t, "service", "add", "shop", "--listen", p.Listen)
	harness.ExpectWords(t, stderr, "listen_addr: off")
}
