package hostnames

import (
	"net/netip"
	"slices"
	"strings"

	"github.com/edgeproxy/edgeproxy/internal/disk"
)

// Docker itself answers for the name of a running container. If such a name does not resolve, the container has
// probably ended, and the next one gets its address at once. Docker passes all other names to the host's resolver,
// which can lose the name of a server that lives.

// dockerResolver is the DNS server of containers in a user-defined network.
const dockerResolver = "127.0.0.11"

// isContainer reports whether an address of a name belongs to a container, for which Docker itself has answered.
func (r *Resolver) isContainer(name string, addr netip.Addr) bool {
	if strings.Contains(name, ".") || !r.asksDocker() {
		return false
	}
	return slices.ContainsFunc(r.ownNetworks(), func(network netip.Prefix) bool { return network.Contains(addr) })
}

// asksDocker reports whether the first DNS server is Docker's.
func (r *Resolver) asksDocker() bool {
	conf, _ := disk.ReadFile(r.resolvConf) // Docker always provides the file, and changes it when the container joins a network
	for line := range strings.Lines(string(conf)) {
		if words := strings.Fields(line); len(words) > 1 && words[0] == "nameserver" {
			return words[1] == dockerResolver
		}
	}
	return false
}
