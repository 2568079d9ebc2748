//go:build slow

package lifecycle

import (
	"crypto/tls"
	"net"
	"path/filepath"
	"slices"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
)

// useSocketsAndTLS replaces the apps beside one POP by apps at Unix sockets, and those beside another by apps with TLS.
func useSocketsAndTLS(d *deployment) {
	d.beginChange(nil, "sockets and TLS")
	authority := filepath.Join(d.t.TempDir(), "ca.pem")
	harness.Overwrite(d.t, authority, d.fileCA.PEM)
	for _, s := range services {
		if s.backends != besidePOPs {
			continue
		}
		socket, err := net.Listen("unix", filepath.Join(d.pops[1].fileRoot, s.name))
		if err != nil {
			d.t.Fatal(err)
		}
		d.replaceApp(d.pops[1], s, socket, "--addr", "unix:"+socket.Addr().String())
		port, err := harness.ListenIn(d.pops[2].Netns, "127.0.0.1:0")
		if err != nil {
			d.t.Fatal(err)
		}
		secure := tls.NewListener(port, &tls.Config{Certificates: []tls.Certificate{d.fileCert.Certificate}})
		d.replaceApp(d.pops[2], s, secure, "--addr", "https://"+port.Addr().String(), "--tls-name", filesName, "--trust", authority)
	}
	d.end()
	d.reconnectClients()
}

// replaceApp adds a backend with these flags beside a POP, and drains the one that the service had there.
func (d *deployment) replaceApp(p *pop, s service, ln net.Listener, flags ...string) {
	s.serve(d.t, ln, d.fileCert.Certificate)
	old := s.name + "-" + p.name
	d.run(append([]string{"backend", "add", old + "-2", "--app", s.name, "--pop", p.name, "--wait", "30s"}, flags...)...)
	d.run("backend", "drain", old)
	p.backends[slices.Index(p.backends, old)] = old + "-2"
}
