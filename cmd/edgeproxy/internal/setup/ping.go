package setup

import (
	"context"
	"fmt"
	"io"
	"log"
	"net"
	"net/netip"
	"time"

	"github.com/edgeproxy/edgeproxy/gossip/identity"
	"github.com/hashicorp/memberlist"
)

// pingTimeout is the time limit for one packet and its answer.
const pingTimeout = time.Second

// probeConfig returns the configuration with which this machine asks a POP without joining. It sends
// from the address bind, and answers go to advertise, as when this machine is a POP of the mesh: so no
// other program may use bind.
func probeConfig(bind, advertise netip.AddrPort, key identity.Key) *memberlist.Config {
	c := memberlist.DefaultLANConfig()
	c.Name = "probe " + advertise.String()
	c.BindAddr, c.BindPort = bind.Addr().String(), int(bind.Port())
	c.AdvertiseAddr, c.AdvertisePort = advertise.Addr().String(), int(advertise.Port())
	c.SecretKey = key.Gossip()
	c.EnableCompression = false
	c.UDPBufferSize = 1 // leaves no room for gossip in the packet, so that the mesh does not take this machine for a new POP
	c.ProbeTimeout, c.TCPTimeout = pingTimeout, seedTimeout
	c.Logger = log.New(io.Discard, "", 0)
	return c
}

// ping sends a ping by UDP to the POP at the address to, until it answers or ctx ends.
func ping(ctx context.Context, to netip.AddrPort, c *memberlist.Config) error {
	list, err := memberlist.Create(c)
	if err != nil {
		return fmt.Errorf("cannot ping %s: %w", to, err)
	}
	defer list.Shutdown()
	for {
		_, err := list.Ping("", net.UDPAddrFromAddrPort(to))
		if err == nil {
			return nil
		}
		if ctx.Err() != nil {
			return fmt.Errorf("cannot ping %s: %w", to, err)
		}
	}
}
