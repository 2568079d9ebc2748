package httproute

import (
	"fmt"
	"net/netip"
	"slices"
)

// shortenClients returns at most limit texts for the same clients. It merges networks only if dropping repeated values is not
// enough, so that a short list stays as it was written.
func shortenClients(texts []string, limit int) (short []string, err error) {
	distinct := map[ClientSet]bool{}
	for _, text := range texts {
		set, err := ParseClientSet(text)
		if err != nil {
			return nil, err
		}
		distinct[set] = true
	}
	var networks []netip.Prefix
	for set := range distinct {
		if set.Network.IsValid() && len(distinct) > limit {
			networks = append(networks, set.Network)
		} else {
			short = append(short, set.String())
		}
	}
	for _, network := range mergeNetworks(networks) {
		short = append(short, network.String())
	}
	if len(short) > limit {
		return nil, fmt.Errorf("at most %d values are allowed, but %d remain after merging adjacent networks: use wider networks", limit, len(short))
	}
	return short, nil
}

// mergeNetworks returns the fewest networks with exactly the same addresses. It sorts its argument, whose networks are masked.
func mergeNetworks(networks []netip.Prefix) (merged []netip.Prefix) {
	slices.SortFunc(networks, netip.Prefix.Compare) // a network comes before those that it contains
	for _, network := range networks {
		if len(merged) > 0 && merged[len(merged)-1].Overlaps(network) {
			continue
		}
		for len(merged) > 0 && parentOf(merged[len(merged)-1]) == parentOf(network) {
			merged, network = merged[:len(merged)-1], parentOf(network)
		}
		merged = append(merged, network)
	}
	return merged
}

// parentOf returns the network of which p is one half. A whole address family is its own parent.
func parentOf(p netip.Prefix) netip.Prefix {
	return netip.PrefixFrom(p.Addr(), max(0, p.Bits()-1)).Masked()
}
