package dialer_test

import (
	"context"
	"errors"
	"net"
	"testing"

	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/proxy/dialer"
)

type earlyLinks struct{}

func (earlyLinks) DialEarly(context.Context, string, string, dialer.Early) (net.Conn, error) {
	return nil, errors.ErrUnsupported
}

// Early data would reach the backend before the handshake, as plain text.
func TestNoEarlyDataForTLS(t *testing.T) {
	d := dialer.Dialer{EarlyLinks: earlyLinks{}}
	for _, hasTLS := range []bool{false, true} {
		to := dialer.Target{Through: "eu", Endpoint: mesh.Endpoint{Transport: mesh.TransportSpec{TLS: hasTLS}.Transport()}}
		if got := d.CanSendEarly(to); got == hasTLS {
			t.Errorf("TLS %t: early data %t", hasTLS, got)
		}
	}
}
