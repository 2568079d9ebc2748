package proxy

import (
	"fmt"
	"syscall"
)

// A relayed connection has two file descriptors. An HTTP client has one, and its requests take any number: for
// connections to backends, and for the files of bodies. Settings.Descriptors bounds them all.

var errNoDescriptor = fmt.Errorf("clients use all the file descriptors that this POP has for them (raise ulimit -n): %w", syscall.EMFILE)

// hasDescriptors reports whether clients may take n more descriptors.
func (s *Server) hasDescriptors(n int64) bool {
	limit := int64(s.settings.Load().Descriptors)
	if limit == 0 {
		return true
	}
	used := 2*s.Active() + s.httpDescriptors.Load()
	if s.links != nil {
		used += s.links.Active()
	}
	if s.otherDescriptors != nil {
		used += s.otherDescriptors()
	}
	return used+n <= limit
}

// CheckDescriptors returns an error if clients, with those of other POPs, have more than Settings.Descriptors.
func (s *Server) CheckDescriptors() error {
	if !s.hasDescriptors(0) {
		return errNoDescriptor
	}
	return nil
}

// TakeDescriptor implements spool.Descriptors.
func (p webParts) TakeDescriptor() error {
	p.server.httpDescriptors.Add(1)
	err := p.server.CheckDescriptors()
	if err != nil {
		p.ReleaseDescriptor()
	}
	return err
}

// ReleaseDescriptor implements spool.Descriptors.
func (p webParts) ReleaseDescriptor() { p.server.httpDescriptors.Add(-1) }

// fileDescriptors are the spool.Descriptors for the files of bodies. They leave a quarter to connections, since a
// body can do without a file.
type fileDescriptors struct{ webParts }

func (f fileDescriptors) TakeDescriptor() error {
	if !f.server.hasDescriptors(int64(f.server.settings.Load().Descriptors) / 4) {
		return errNoDescriptor
	}
	return f.webParts.TakeDescriptor()
}
