package files

import (
	"cmp"
	"context"
	"errors"
	"net"
	"slices"
	"strings"

	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/node/internal/files/fileserver"
	"github.com/edgeproxy/edgeproxy/node/internal/files/php"
	"github.com/edgeproxy/edgeproxy/proxy/dialer"
)

// phpRoots need no setting for the option php, because there the POP chooses the script. As a backend's address, such
// a socket would run any code that a client sends.
var phpRoots = []string{"/run/php", "/run/php-fpm"}

func (s *Servers) siteOf(b *mesh.Backend) *php.Site {
	return &php.Site{Backend: b, Dir: s.dirOf(b), Dialer: s, CheckPath: cmp.Or(b.Check, s.defaultCheck.Load()).Path,
		Gate: s.gates.Of(b), Log: &s.phpLog, Descriptors: &s.descriptors}
}

// DialPHP connects to the value of the option php. A host name is resolved for each connection, and so for each request.
func (s *Servers) DialPHP(ctx context.Context, addr string) (net.Conn, error) {
	if path, isSocket := socketOf(addr); isSocket {
		return (&dialer.Dialer{Sockets: s.phpSockets.Load()}).DialSocket(ctx, path)
	}
	return new(net.Dialer).DialContext(ctx, "tcp", addr)
}

func socketOf(addr string) (path string, isSocket bool) {
	path = strings.TrimPrefix(addr, mesh.SocketPrefix)
	return path, strings.HasPrefix(path, "/")
}

// TryPHP returns an error if php-fpm takes no connection at addr.
func (s *Servers) TryPHP(ctx context.Context, addr string) error {
	conn, err := s.DialPHP(ctx, addr)
	if err != nil {
		return err
	}
	return conn.Close()
}

// CheckPHPSocket is CheckSocket for the option php.
func (s *Servers) CheckPHPSocket(b *mesh.Backend) error {
	path, isSocket := socketOf(strings.TrimSpace(b.PHP))
	if !isSocket || !s.isOwn(b) {
		return nil
	}
	err := s.phpSockets.Load().WithSocket(path, func(string) error { return nil })
	if _, forbidden := errors.AsType[*fileserver.ForbiddenError](err); forbidden {
		return &mesh.FieldError{Field: "php", Message: "cannot use " + b.PHP + ": " + err.Error()}
	}
	return nil
}

// CheckPHP returns a *mesh.FieldError if the option php does not fit a backend's other options, or the services.
func CheckPHP(b *mesh.Backend, services []mesh.Service) error {
	switch {
	case b.PHP == "":
		return nil
	case b.Files == "":
		return &mesh.FieldError{Field: "php", Message: "needs --files, the directory of the scripts"}
	case b.SPA:
		return &mesh.FieldError{Field: "php", Message: "does not go with --spa, because /index.php gets the missing paths; remove one of the two"}
	}
	senders := slices.DeleteFunc(slices.Clone(services), func(s mesh.Service) bool { return !slices.Contains(s.ServingApps(), b.App) })
	for _, s := range senders {
		isOpenByDefault := len(senders) == 1 && !s.IsMarkedAsTarget() && !s.Private
		takesClients := len(s.Listen) > 0 || isOpenByDefault
		if takesClients && s.HTTP == "" {
			return &mesh.FieldError{Field: "php", Message: "the service " + s.App + " does not read requests; give it --website or --http first"}
		}
	}
	return nil
}
