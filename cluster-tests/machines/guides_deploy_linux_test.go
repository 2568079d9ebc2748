//go:build slow

package machines

import (
	"fmt"
	"net"
	"slices"
	"strings"
	"sync"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/miekg/dns"
)

const deployGuide = "guides/deploy.md"

// installVersions is a script that installs the versions of an app, and lets the unit myapp run the first one. Each responds with
// its name, and fails orders if its directory has the file "broken".
const installVersions = `set -e
mkdir /srv/myapp; cd /srv/myapp
cat >server <<'END'
#!/usr/bin/python3
import http.server, pathlib, sys
version = pathlib.Path(sys.argv[0]).parent.resolve()
class App(http.server.BaseHTTPRequestHandler):
	def do_GET(self):
		fails = self.path.startswith("/orders") and (version / "broken").exists()
		self.send_response(500 if fails else 200)
		self.send_header("Content-Length", len(version.name))
		self.end_headers()
		self.wfile.write(version.name.encode())
	do_POST = do_GET
http.server.ThreadingHTTPServer(("127.0.0.1", int(sys.argv[2])), App).serve_forever()
END
for version in v1 v2 v3 v4 pr7; do install -D server $version/server; done
touch v4/broken
systemctl stop myapp
printf '[Service]\nExecStart=/srv/myapp/v1/server --port 3000\n[Install]\nWantedBy=multi-user.target\n' >/etc/systemd/system/myapp.service
systemctl daemon-reload
systemctl enable --now myapp
until curl -fs 127.0.0.1:3000; do sleep 0.2; done`

// The machines have no SSH. These stand-ins run one command, and pass its exit code as the last line.
const (
	sshServer = `systemd-socket-activate --listen 22 --accept --inetd sh -c 'read -r command; runuser -u reader -- sh -c "$command" 2>&1; echo $?'`
	sshClient = `#!/bin/bash
exec 3<>"/dev/tcp/${1#*@}/22" || exit 255
echo "$2" >&3
output=$(cat <&3)
sed '$d' <<<"$output"
exit "$(tail -n 1 <<<"$output")"`
)

// prepareDeploys gives eu and us the app and the guide's template, eu what the previews need, and ci the guide's script.
// A visitor at ci then sends one order after the other.
func (s *guideStage) prepareDeploys() {
	eu, us, ci := s.machines["eu"], s.machines["us"], s.machines["ci"]
	for _, name := range []string{"eu", "us"} {
		s.appendBlock(deployGuide, "ini", name, "/etc/systemd/system/myapp@.service")
		s.machines[name].run(installVersions)
		s.machines[name].startListener(22, sshServer)
	}

	s.appendBlock(deployGuide, "nginx", "eu", "/etc/nginx/sites-enabled/previews")
	eu.run("rm /etc/nginx/sites-enabled/default && systemctl start nginx && echo " + eu.addr + " pr7.preview.example.com >>/etc/hosts")
	s.startDNSProvider(eu)
	s.startMock("eu", 3005)

	s.expect("the pipeline's program", "ci", installPackage)
	harness.MustRunTool(s.t, "sh", "-ec", `tar -chP /usr/bin/jq /usr/lib/*/libjq.so.1 /usr/lib/*/libonig.so.5 | docker exec -i "$0" tar -xP`, ci.id)
	s.appendBlock(deployGuide, "sh", "ci", "/home/reader/deploy.sh")
	ci.run("cat >/usr/local/bin/ssh <<'END'\n" + sshClient + "\nEND\nchmod +x /usr/local/bin/ssh /home/reader/deploy.sh")
	ci.run(fmt.Sprintf(`printf '%s example.com eu.example.com\n%s us.example.com\n' >/etc/hosts`, eu.addr, us.addr))

	s.expect("the first version", "ci", "curl -fsS https://example.com", "v1")
	ci.run(`systemd-run --unit visitor -p StandardOutput=file:/run/orders curl -sN --rate 5/s -X POST -w ' %{http_code}\n' 'https://example.com/orders?[1-99999]'`)
}

// ciToken returns the token that the guide has made for the pipeline, or "" before that.
func (s *guideStage) ciToken() string {
	return s.machines["eu"].run("cat /home/reader/ci.token || true")
}

// checkDeploys checks what the visitor has got. Then the pipeline brings a fix to two machines while the last release fails.
func (s *guideStage) checkDeploys() {
	eu, us, ci := s.machines["eu"], s.machines["us"], s.machines["ci"]
	got := strings.Split(ci.run("head -n -1 /run/orders | uniq"), "\n") // the last line may be incomplete
	if want := []string{"v1 200", "v2 200", "v3 200", "v4 500", "v3 200", "v2 200"}; !slices.Equal(got, want) {
		s.t.Errorf("the visitor got %q in turn, want %q", got, want)
	}

	ci.run(`sed -i 's/^machines=.*/machines="eu.example.com us.example.com"/' /home/reader/deploy.sh`)
	eu.run("touch /srv/myapp/v2/broken")
	ci.waitFor("[ $(grep -c 'v2 500' /run/orders) -ge 75 ]") // half of the requests of a watch
	s.expect("a fix", "ci", "./deploy.sh v3", "...no replaced backend passes its check", "edgeproxy: switched to example-com-eu, example-com-us")
	for name, m := range map[string]*machine{"eu": eu, "us": us} {
		s.expect("the fix", name, "curl -fsS -X POST https://example.com/orders", "v3")
		const states = `for port in 3000 3001; do systemctl is-active myapp@$port; systemctl is-enabled myapp@$port; done | xargs`
		if got := m.run(states); got != "active enabled inactive disabled" {
			s.t.Errorf("on %s, the units at the ports 3000 and 3001 are %s", name, got)
		}
	}
}

// startDNSProvider runs a name server that takes dynamic updates, and makes it the DNS provider of a machine's POP.
func (s *guideStage) startDNSProvider(m *machine) {
	listener, err := net.Listen("tcp", s.gateway+":0")
	if err != nil {
		s.t.Fatal(err)
	}
	secret := harness.NewKey()
	acceptAll := func(dns.Header) dns.MsgAcceptAction { return dns.MsgAccept }
	server := &dns.Server{Listener: listener, MsgAcceptFunc: acceptAll, Handler: dns.HandlerFunc(s.storeProofs)}
	var serving sync.WaitGroup
	serving.Go(func() { _ = server.ActivateAndServe() }) // until the listener is closed
	s.t.Cleanup(func() { listener.Close(); serving.Wait() })

	m.configure("acme_dns_provider", "rfc2136://"+listener.Addr().String())
	m.configure("acme_dns_token", "hmac-sha256:edge:"+secret)
	m.configure("acme_dns_zones", "example.com")
	m.run("systemctl restart edgeproxy")
}

// storeProofs takes the TXT records of a dynamic update.
func (s *guideStage) storeProofs(w dns.ResponseWriter, update *dns.Msg) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, record := range update.Ns {
		if txt, ok := record.(*dns.TXT); ok {
			s.proofs[txt.Hdr.Name] = txt.Txt
		}
	}
	_ = w.WriteMsg(new(dns.Msg).SetReply(update)) // if it fails, the order fails
}

func (s *guideStage) proofsOf(name string) []string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.proofs[name]
}
