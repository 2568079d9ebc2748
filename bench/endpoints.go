//go:build linux

package main

import (
	"context"
	"crypto/elliptic"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os/exec"
	"path/filepath"
	"strings"
)

// The web app also listens at a Unix socket, and with TLS. edgeproxy and Caddy verify its certificate, and speak HTTP/1.1 to it.

// appSocket is in the directory of the run, as is the app's certificate site.pem. Each target's directory lies in that one.
const appSocket = "app.sock"

// appTLSIP has the app with TLS, at the port of the plain one.
var appTLSIP = netip.AddrFrom4([4]byte{127, 19, 0, 2})

func endpointMeasures() []measure {
	job := h2loadJob{"/", []string{"--h1"}}
	return []measure{
		h2loadMeasure("to-socket", "HTTPS requests to a Unix socket", layerToSocket, job),
		h2loadMeasure("to-tls", "HTTPS requests to a backend with TLS", layerToTLS, job),
	}
}

// webAppJob says where the web app listens.
type webAppJob struct {
	Addr netip.AddrPort
	Dir  string
}

// listen returns a listener for each kind of endpoint.
func (j webAppJob) listen() ([]net.Listener, error) {
	if err := writeCertificate(j.Dir, elliptic.P256()); err != nil {
		return nil, err
	}
	cert, errCert := tls.LoadX509KeyPair(filepath.Join(j.Dir, "site.pem"), filepath.Join(j.Dir, "site.pem"))
	plain, errPlain := net.Listen("tcp", j.Addr.String())
	second, errSecond := net.Listen("tcp", netip.AddrPortFrom(appSecondIP, j.Addr.Port()).String())
	socket, errSocket := net.Listen("unix", filepath.Join(j.Dir, appSocket))
	secure, errTLS := tls.Listen("tcp", netip.AddrPortFrom(appTLSIP, j.Addr.Port()).String(), &tls.Config{Certificates: []tls.Certificate{cert}})
	return []net.Listener{plain, second, socket, secure}, errors.Join(errCert, errPlain, errSecond, errSocket, errTLS)
}

// addEndpointTwin adds a twin of edgeproxy whose backend has the endpoint of a layer.
func (t *target) addEndpointTwin(l layer, bin string) {
	t.addServiceTwin(l, bin, "--http", "--host", siteName)
	command := t.twins[l].command
	t.twins[l].command = func(ctx context.Context, dir string, listen netip.AddrPort, backends []netip.AddrPort, free *ports) (*exec.Cmd, error) {
		serve, err := command(ctx, dir, listen, backends, free)
		if err != nil {
			return nil, err
		}
		appDir := filepath.Dir(dir)
		serve.Env = append(serve.Env, "EDGEPROXY_SOCKET_ROOTS="+appDir, "EDGEPROXY_FILE_ROOTS="+appDir)
		flags := []string{"--addr", "unix:" + filepath.Join(appDir, appSocket)}
		if l == layerToTLS {
			flags = []string{"--addr", "https://" + backends[0].String(), "--tls-name", siteName, "--trust", filepath.Join(appDir, "site.pem")}
		} else if l == layerPHP {
			if flags, err = phpFlags(appDir, free); err != nil {
				return nil, err
			}
		}
		set := exec.CommandContext(ctx, bin, append([]string{"backend", "set", "sa-node-1", "--db", filepath.Join(dir, "routing.db")}, flags...)...)
		set.Env = serve.Env
		if out, err := set.CombinedOutput(); err != nil {
			return nil, fmt.Errorf("%s: %w: %s", set, err, out)
		}
		return serve, nil
	}
}

var (
	caddyToSocket = strings.Replace(caddyHTTPS, `"%[2]s"`, `"unix/%[3]s/../`+appSocket+`"`, 1)
	caddyToTLS    = strings.Replace(caddyHTTPS, `"protocol"`,
		`"tls": {"server_name": "`+siteName+`", "root_ca_pem_files": ["%[3]s/../site.pem"]}, "protocol"`, 1)
)
