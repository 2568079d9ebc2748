package hostnames

import (
	"encoding/json"
	"net/netip"
	"slices"
	"strings"

	"github.com/edgeproxy/edgeproxy/internal/disk"
)

// savedAddrs is the JSON in Config.File. It has these keys:
//
//	NAME            an address in use; only in stored files of 1.1 and earlier
//	NAME ADDRESS    each address of the name
//	NAME  ID        the address of a backend; two blanks
type savedAddrs map[string]netip.Addr

func (s savedAddrs) add(name string, a answer) {
	for _, addr := range a.addrs {
		s[name+" "+addr.String()] = addr
	}
	for id, addr := range a.chosen {
		s[name+"  "+id] = addr
	}
}

// load returns the answers in the file. It ignores errors, because DNS has the addresses too.
func load(cfg Config) map[string]answer {
	var saved savedAddrs
	if body, err := disk.ReadFile(cfg.File); err != nil || json.Unmarshal(body, &saved) != nil {
		saved = nil
	}
	answers := map[string]answer{}
	for key, addr := range saved {
		if !addr.IsValid() || cfg.Refusal(addr) != "" {
			continue
		}
		name, rest, _ := strings.Cut(key, " ")
		a, ok := answers[name]
		if !ok {
			a.chosen = map[string]netip.Addr{}
		}
		if id, ok := strings.CutPrefix(rest, " "); ok {
			a.chosen[id] = addr
		}
		a.addrs = slices.Compact(slices.SortedFunc(slices.Values(append(a.addrs, addr)), netip.Addr.Compare))
		answers[name] = a
	}
	return answers
}

func (r *Resolver) save(addrs savedAddrs) {
	if err := disk.WriteJSON(r.cfg.File, addrs); err != nil {
		r.log.Warn().Err(err).Msg("cannot save the IP addresses of backend host names: if DNS is down at this POP's next start, those backends may be unreachable")
	}
}
