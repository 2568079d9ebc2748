package node

import "github.com/edgeproxy/edgeproxy/mesh"

// faults returns this POP's current faults, and those that other live POPs have published.
func (n *Node) faults() []mesh.Fault {
	all := append([]mesh.Fault{}, n.listeners.Faults()...)
	list := n.db.POPs()
	for _, f := range n.router.Snapshot().Faults {
		if f.POP != n.self.Node && list.IsAlive(f.POP) {
			all = append(all, f)
		}
	}
	return all
}
