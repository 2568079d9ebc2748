package httproute

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"
)

// This file describes sets of clients as operators write them: a network, a country, or all.
//
//	set, err := httproute.ParseClientSet("203.0.113.0/24")
//	ok := set.Contains(addr, "DE")

// ClientSet has the clients of a network, those of a country, or with the zero value all.
type ClientSet struct {
	Network netip.Prefix
	Country string
}

func (s ClientSet) String() string {
	switch {
	case s.Network.IsValid():
		return s.Network.String()
	case s.Country != "":
		return s.Country
	}
	return "all"
}

// Contains reports whether a client is in the set. country is "" if it is unknown.
func (s ClientSet) Contains(client netip.Addr, country string) bool {
	if s.Network.IsValid() {
		return s.Network.Contains(client.Unmap().WithZone(""))
	}
	return s.Country == "" || s.Country == country
}

// ClientSets is the union of its sets.
type ClientSets []ClientSet

// Contains reports whether a client is in one of the sets.
func (all ClientSets) Contains(client netip.Addr, country string) bool {
	return slices.ContainsFunc(all, func(s ClientSet) bool { return s.Contains(client, country) })
}

// HasWholeFamily reports whether one of the sets has all clients of IPv4 or of IPv6.
func (all ClientSets) HasWholeFamily() bool {
	return slices.ContainsFunc(all, func(s ClientSet) bool { return s.Country == "" && s.Network.Bits() <= 0 })
}

// Disjoint reports whether no client can be in both unions. A network and a country may always share clients.
func (all ClientSets) Disjoint(other ClientSets) bool {
	return !slices.ContainsFunc(all, func(a ClientSet) bool {
		return slices.ContainsFunc(other, func(b ClientSet) bool {
			if a.Network.IsValid() && b.Network.IsValid() {
				return a.Network.Overlaps(b.Network)
			}
			return a.Country == "" || b.Country == "" || a.Country == b.Country
		})
	})
}

// MustParseClientSets returns the sets of texts that ParseClientSet has accepted before.
func MustParseClientSets(texts []string) (all ClientSets) {
	for _, text := range texts {
		set, err := ParseClientSet(text)
		if err != nil {
			panic("internal error: " + err.Error())
		}
		all = append(all, set)
	}
	return all
}

// ParseClientSet reads a network such as 203.0.113.0/24, an IP address, a country such as BR, or "all".
func ParseClientSet(text string) (ClientSet, error) {
	text = strings.TrimSpace(text)
	if strings.EqualFold(text, "all") {
		return ClientSet{}, nil
	}
	if len(text) == 2 && isLetter(text[0]) && isLetter(text[1]) {
		country := strings.ToUpper(text)
		if country == "UK" { // a common mistake: the code of the United Kingdom is GB
			country = "GB"
		}
		return ClientSet{Country: country}, nil
	}
	p, err := netip.ParsePrefix(text)
	if err != nil {
		addr, failed := netip.ParseAddr(text)
		if failed != nil || addr.Zone() != "" {
			return ClientSet{}, fmt.Errorf("%.64q is invalid: use a network such as 203.0.113.0/24, an IP address, a country such as BR, or all", text)
		}
		p = netip.PrefixFrom(addr, addr.BitLen())
	}
	if a := p.Addr(); a.Is4In6() {
		if p.Bits() < 96 {
			return ClientSet{}, fmt.Errorf("%s is neither an IPv4 nor an IPv6 network", p)
		}
		p = netip.PrefixFrom(a.Unmap(), p.Bits()-96)
	}
	return ClientSet{Network: p.Masked()}, nil
}

func isLetter(b byte) bool { return b|0x20 >= 'a' && b|0x20 <= 'z' }
