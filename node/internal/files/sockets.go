package files

import (
	"errors"

	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/node/internal/files/fileserver"
)

// WithSocket implements dialer.Sockets by the setting socket_roots.
func (s *Servers) WithSocket(path string, connect func(name string) error) error {
	return s.socketRoots.Load().WithSocket(path, connect)
}

// CheckSocket returns a *mesh.FieldError if a backend has a socket of this POP that it must not use. One that is
// missing or lacks a permission is allowed, and is down until that is mended.
func (s *Servers) CheckSocket(b *mesh.Backend) error {
	if !b.Transport.IsSocket() || !s.isOwn(b) {
		return nil
	}
	err := s.WithSocket(b.Transport.Spec().Socket, func(string) error { return nil })
	if _, forbidden := errors.AsType[*fileserver.ForbiddenError](err); forbidden {
		return &mesh.FieldError{Field: "ip", Message: "cannot use " + b.HostPort() + ": " + err.Error()}
	}
	return nil
}
