package setup

import (
	"errors"
	"fmt"
	"net/netip"
	"os"

	"github.com/edgeproxy/edgeproxy/config"
	"github.com/edgeproxy/edgeproxy/gossip/identity"
	"github.com/hashicorp/go-msgpack/v2/codec"
	"github.com/hashicorp/memberlist"
)

// ErrNameTaken is returned if another machine of the mesh has the name that this one is to get.
var ErrNameTaken = errors.New("choose another name with --name")

// MayBeCalled reports whether the settings allow that this machine's POP has this name.
func (m *Machine) MayBeCalled(name string) bool {
	configured := m.Config.NodeID
	return configured == "" || name == configured || m.Config.Ephemeral && config.POPNameHasBase(name, configured)
}

// checkName returns ErrNameTaken if the POP at seed knows this machine's name, unless this machine can be that
// POP: it has the key file of a POP, and the name is not alive at another address.
func (m *Machine) checkName(seed, bind, advertise netip.AddrPort, key identity.Key) error {
	if m.Config.Ephemeral {
		return nil // its name gets a random suffix
	}
	names := &nameList{alive: map[string]string{}}
	c := probeConfig(bind, advertise, key)
	c.Alive, c.Merge, c.Delegate = names, names, names
	list, err := memberlist.Create(c)
	if err != nil {
		return err
	}
	defer list.Shutdown()
	if _, err := list.Join([]string{seed.String()}); err != nil {
		return fmt.Errorf("cannot ask the POP at %s for the names of the POPs: %w", seed, err)
	}
	name := m.Config.NodeID
	if addr, alive := names.alive[name]; alive && addr != advertise.String() {
		return fmt.Errorf("the POP at %s is called %s already: %w", addr, name, ErrNameTaken)
	}
	_, known := names.serf.StatusLTimes[name]
	if _, err := os.Stat(m.database() + ".key"); known && err != nil {
		return fmt.Errorf("the name %s is taken by a POP that is not running: %w; if this machine replaces that POP, first run this command on another POP: edgeproxy pop forget %[1]s", name, ErrNameTaken)
	}
	return nil
}

// nameList collects the names from one exchange of state with a POP. It accepts no node, not even its own. So
// it sends an empty list, and the mesh does not learn of this machine.
type nameList struct {
	alive map[string]string                        // gossip addresses by name
	serf  struct{ StatusLTimes map[string]uint64 } // Serf's state, which also has the POPs that failed or left
}

func (l *nameList) NotifyMerge(nodes []*memberlist.Node) error {
	for _, n := range nodes {
		if n.State == memberlist.StateAlive {
			l.alive[n.Name] = n.Address()
		}
	}
	return nil
}

func (l *nameList) MergeRemoteState(state []byte, _ bool) {
	// The first byte is the type. If the rest cannot be read, the POP finds a conflict when it starts.
	_ = codec.NewDecoderBytes(state[min(1, len(state)):], &codec.MsgpackHandle{}).Decode(&l.serf)
}

func (*nameList) NotifyAlive(*memberlist.Node) error { return errors.ErrUnsupported }
func (*nameList) NodeMeta(int) []byte                { return nil }
func (*nameList) NotifyMsg([]byte)                   {}
func (*nameList) GetBroadcasts(int, int) [][]byte    { return nil }
func (*nameList) LocalState(bool) []byte             { return nil }
