package nameserver

import (
	"cmp"
	"hash/fnv"
	"maps"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/edgeproxy/edgeproxy/geo"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/miekg/dns"
)

// Reserved words directly below the domain. An app with such a name has no DNS name.
const (
	wordBackends = "backends"
	wordPOPs     = "pops"
	wordPeers    = "peers"
	wordRegions  = "regions"
	wordNearest  = "nearest"
	wordNS       = "ns"
	wordTCP      = "_tcp"
)

var reservedWords = []string{wordBackends, wordPOPs, wordPeers, wordRegions, wordNearest, wordNS, wordTCP}

// kind is the type of an entry.
type kind byte

const (
	emptyNonTerminal kind = iota // only names below it exist (RFC 8020)
	zoneApex                     // SOA and NS records of a zone
	staticRecords                // records that are in the entry
	rankedAddrs                  // addresses of backends, ranked for the client
	rankedServices               // SRV records of backends, ranked for the client
)

// entry has the records of one name, or the data to compute them.
type entry struct {
	kind  kind
	owner string       // name of the POP, device or backend, if it is one; in a reverse zone, of the backend
	addrs []netip.Addr // for A and AAAA records
	texts []string     // for TXT records, escaped
	names []string     // for PTR records
	pops  int          // the number of leading names that belong to POPs

	app      string       // of rankedAddrs and rankedServices; empty for all apps
	region   geo.Region   // of rankedAddrs; empty for all regions
	maxAddrs int          // of rankedAddrs: how many addresses an answer has at most
	families addrFamilies // of rankedAddrs: families in which backends have addresses

	appName string     // of the names that an app has beside its own: they count only while it has this one
	age     *answerAge // nil for emptyNonTerminal and zoneApex
}

// addrFamilies is a set of address families. Clients ask for both, even if backends have only
// one. The set avoids ranking all backends just to find no address.
type addrFamilies byte

const (
	familyIPv4 addrFamilies = 1 << iota
	familyIPv6
)

func familyOf(a netip.Addr) addrFamilies {
	if a.Is4() {
		return familyIPv4
	}
	return familyIPv6
}

// index holds all names at one moment. It is immutable.
type index struct {
	snap    *mesh.Snapshot
	roster  *Roster
	zones   []*zone
	serial  uint32                      // of the SOA records
	regions map[geo.Region]addrFamilies // that have backends
	names   map[string]*entry           // the reserved ones, and those of POPs, devices and regions; they hide those in rows
	rows    tree[*entry]                // the names of backends and apps, see row_names.go
}

// newIndex returns the index of a snapshot and a roster. It takes what has not changed from the previous
// index, which may be nil. Names whose records are the same keep their age.
func newIndex(zones []*zone, snap *mesh.Snapshot, roster *Roster, previous *index, now time.Time) *index {
	previous = cmp.Or(previous, &index{snap: &mesh.Snapshot{}, zones: zones})
	x := &index{snap: snap, roster: roster, zones: zones, serial: uint32(now.Unix()), regions: regionsOf(snap), names: previous.names}
	x.followRows(previous, now)
	if roster == previous.roster && maps.Equal(x.regions, previous.regions) {
		return x
	}
	x.names = map[string]*entry{}
	for _, z := range zones {
		x.names[z.name] = &entry{kind: zoneApex}
	}
	x.addReserved()
	x.addPOPs()
	x.addDevices()
	x.addRegions()
	x.addReverseNames()
	for name, e := range x.names {
		e.setAge(previous.names[name], now)
	}
	return x
}

// find returns the entry of a name, or nil.
func (x *index) find(name string) *entry {
	e, path := x.names[name], pathOf(name)
	if x.isReverse(name) {
		e = x.withReverseNamesOfBackends(name, e)
	} else if e == nil || e.kind == emptyNonTerminal {
		e = cmp.Or(first(x.rows.at(path), x.isVisible), e)
	}
	if e == nil && first(x.rows.within(path), x.isVisible) != nil {
		return &entry{kind: emptyNonTerminal}
	}
	return e
}

func (x *index) domain() string { return x.zones[0].name }

// add puts an entry at a name. It returns false if the name already has records or is too long. So if names clash,
// the one that is added first hides the other, as "nearest" hides a region of that name.
func (x *index) add(name string, e *entry) bool {
	if !fits(name) {
		return false
	}
	if old := x.names[name]; old != nil && old.kind != emptyNonTerminal {
		return false
	}
	x.names[name] = e
	for ancestor := parent(name); x.names[ancestor] == nil && ancestor != "."; ancestor = parent(ancestor) {
		x.names[ancestor] = &entry{}
	}
	return true
}

// fits reports whether neither a name nor one of its labels is too long.
func fits(name string) bool {
	_, ok := dns.IsDomainName(name)
	return ok && wireLen(name) <= maxNameSize
}

// addForms puts an entry at all forms of text in front of a suffix.
func (x *index) addForms(text, suffix string, e *entry) {
	for _, form := range forms(text) {
		x.add(form+"."+suffix, e)
	}
}

// lowerCaseFirst returns pointers to all elements, and sorts those without upper-case letters
// to the front. If two names differ only in case, the first one gets the DNS name.
func lowerCaseFirst[T any](all []T, name func(*T) string) []*T {
	list := make([]*T, len(all))
	for i := range all {
		list[i] = &all[i]
	}
	slices.SortStableFunc(list, func(a, b *T) int { return cmp.Compare(upperCaseOrder(name(a)), upperCaseOrder(name(b))) })
	return list
}

// upperCaseOrder is a sort key: 1 if text has upper-case ASCII letters, else 0.
func upperCaseOrder(text string) int {
	if strings.ContainsFunc(text, func(r rune) bool { return 'A' <= r && r <= 'Z' }) {
		return 1
	}
	return 0
}

func lastLabel(form string) string {
	starts := dns.Split(form)
	return form[starts[len(starts)-1]:]
}

// addReserved adds the name server, the list of regions, and the empty names above backends,
// devices and services.
func (x *index) addReserved() {
	self := &entry{kind: staticRecords}
	for _, p := range x.roster.POPs {
		if p.Node == x.snap.Self.Node {
			self.addrs = p.Addrs
		}
	}
	x.add(wordNS+"."+x.domain(), self)
	for _, word := range []string{wordBackends, wordPeers, wordTCP} {
		if name := word + "." + x.domain(); x.names[name] == nil {
			x.names[name] = &entry{}
		}
	}
	x.add(wordRegions+"."+x.domain(), &entry{kind: staticRecords, texts: x.regionTexts()})
}

// regionTexts returns the regions that have live POPs or backends, in as few TXT strings as
// possible.
func (x *index) regionTexts() []string {
	inUse := map[geo.Region]bool{}
	for _, p := range x.roster.POPs {
		inUse[p.Region] = inUse[p.Region] || p.Alive && p.Region != ""
	}
	for region := range x.regions {
		inUse[region] = true
	}
	var texts []string
	for _, r := range slices.Sorted(maps.Keys(inUse)) {
		last := len(texts) - 1
		switch {
		case !inUse[r]:
		case last < 0 || len(texts[last])+1+len(r) > maxTextSize:
			texts = append(texts, string(r))
		default:
			texts[last] += "," + string(r)
		}
	}
	return texts
}

const (
	maxTextSize = 255 // bytes of a string in a TXT record
	maxPOPTexts = 400 // TXT records of one name; more might not fit into a message
)

// addPOPs adds the list of live POPs, and the names of POPs and their regions.
func (x *index) addPOPs() {
	suffix := wordPOPs + "." + x.domain()
	var texts []string
	regions, alive := map[geo.Region]*entry{}, map[geo.Region]bool{}
	for _, p := range x.roster.POPs {
		alive[p.Region] = alive[p.Region] || p.Alive
	}
	for _, p := range x.roster.POPs {
		if p.Alive && len(texts) < maxPOPTexts {
			texts = append(texts, popText(p))
		}
		if p.Region == "" || !p.Alive && alive[p.Region] { // a POP that may be down is better than none
			continue
		}
		if regions[p.Region] == nil {
			regions[p.Region] = &entry{kind: staticRecords}
		}
		regions[p.Region].addrs = append(regions[p.Region].addrs, p.Addrs...)
	}
	x.add(suffix, &entry{kind: staticRecords, texts: texts})
	for _, r := range slices.Sorted(maps.Keys(regions)) {
		x.addForms(string(r), suffix, regions[r])
	}
	for _, p := range lowerCaseFirst(x.roster.POPs, func(p *POP) string { return p.Node }) {
		x.addForms(p.Node, suffix, &entry{kind: staticRecords, owner: p.Node, addrs: p.Addrs})
	}
}

// popText returns the TXT string that describes a POP.
func popText(p POP) string {
	text := "node=" + p.Node + ",region=" + string(p.Region)
	for _, a := range p.Addrs {
		text += ",ip=" + a.String()
	}
	return escapeText(text[:min(len(text), maxTextSize)])
}

// addDevices adds the names of devices in the overlay.
func (x *index) addDevices() {
	for _, d := range lowerCaseFirst(x.roster.Devices, func(d *Device) string { return d.Name }) {
		x.addForms(d.Name, wordPeers+"."+x.domain(), &entry{kind: staticRecords, owner: d.Name, addrs: d.Addrs})
	}
}

// maxAddrs is the maximum number of addresses in an answer.
const maxAddrs = 8

var withFamily = map[addrFamilies]*mesh.Condition{
	familyIPv4: mesh.NewCondition(func(b *mesh.Backend) bool { return hasAddr(b) && familyOf(b.Addr.Addr()) == familyIPv4 }),
	familyIPv6: mesh.NewCondition(func(b *mesh.Backend) bool { return hasAddr(b) && familyOf(b.Addr.Addr()) == familyIPv6 }),
}

func hasAddr(b *mesh.Backend) bool { return !b.Deleted && !b.Transport.IsSocket() }

// regionsOf returns the regions that have backends, with the families of their addresses.
func regionsOf(snap *mesh.Snapshot) map[geo.Region]addrFamilies {
	regions := map[geo.Region]addrFamilies{}
	for region := range snap.Backends.Where(mesh.Existing).Regions() {
		regions[region] = 0
	}
	for family, condition := range withFamily {
		for region := range snap.Backends.Where(condition).Regions() {
			regions[region] |= family
		}
	}
	return regions
}

// addRegions adds the names of the backends' regions. If a backend is called like a
// region, the region gets the name, because other clients rely on it.
func (x *index) addRegions() {
	for _, r := range slices.Sorted(maps.Keys(x.regions)) {
		if families := x.regions[r]; families != 0 {
			x.addForms(string(r), wordBackends+"."+x.domain(), &entry{kind: rankedAddrs, region: r, maxAddrs: maxAddrs, families: families})
		}
	}
}

// contentHash returns a hash of the entry's records.
func (e *entry) contentHash() uint64 {
	h := fnv.New64a()
	write := func(s string) { h.Write([]byte(s)); h.Write([]byte{0}) }
	write(string([]byte{byte(e.kind)}))
	for _, a := range e.addrs {
		write(a.String())
	}
	write(strings.Join(e.texts, "\x01"))
	write(strings.Join(e.names, "\x01"))
	write(e.app + "\x01" + string(e.region))
	return h.Sum64()
}

// setAge sets the entry's age. It keeps that of the name's previous entry, which may be nil, if the records are the same.
func (e *entry) setAge(previous *entry, now time.Time) {
	if e.kind == emptyNonTerminal || e.kind == zoneApex || e.age != nil {
		return
	}
	contentHash := e.contentHash()
	if previous != nil && previous.age != nil && previous.age.contentHash == contentHash {
		e.age = previous.age
		return
	}
	e.age = newAnswerAge(contentHash, now)
}

// soa returns the SOA record of a zone. Clients may cache for Minttl seconds that a name does
// not exist (RFC 2308).
func (x *index) soa(z *zone) *dns.SOA {
	return &dns.SOA{
		Hdr: header(z.name, dns.TypeSOA, minTTL),
		Ns:  wordNS + "." + x.domain(), Mbox: "hostmaster." + x.domain(), Serial: x.serial,
		Refresh: 60, Retry: 10, Expire: 3600, Minttl: minTTL,
	}
}

func header(name string, rtype uint16, ttl uint32) dns.RR_Header {
	return dns.RR_Header{Name: name, Rrtype: rtype, Class: dns.ClassINET, Ttl: ttl}
}
