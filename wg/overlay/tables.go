package overlay

import (
	"cmp"
	"errors"
	"fmt"
	"math"
	"net/netip"
	"slices"
	"strings"

	"github.com/edgeproxy/edgeproxy/config"
	"github.com/edgeproxy/edgeproxy/crdt/sqlite"
	"github.com/edgeproxy/edgeproxy/wg"
)

// tables are the valid rows of the tables wg_pops and wg_peers.
type tables struct {
	pops     []wg.POP // sorted by name
	devices  []wg.Device
	problems []wg.Problem

	rawPOPs, rawPeers [][]any // the rows that the other fields were parsed from
}

// Problems returns the problems of the rows of the tables wg_pops and wg_peers, each by
// itself and all together.
func Problems(pops, peers [][]any, prefixes []netip.Prefix) []wg.Problem {
	rows := readTables(pops, peers)
	networks, err := wg.ParseNetworks(prefixes)
	if err != nil {
		return rows.problems
	}
	_, problems := wg.Settle(rows.pops, rows.devices, networks, wg.Roster{})
	return append(rows.problems, problems...)
}

// madeFrom reports whether r was parsed from these rows.
func (r *tables) madeFrom(pops, peers [][]any) bool {
	return sqlite.SameRows(r.rawPOPs, pops) && sqlite.SameRows(r.rawPeers, peers)
}

// readTables parses the rows of both tables. Invalid rows are left out and reported as
// problems.
func readTables(pops, peers [][]any) *tables {
	r := &tables{rawPOPs: pops, rawPeers: peers}
	for _, row := range pops {
		p := rowReader{table: sqlite.WGPops, row: row}
		pop := wg.POP{
			Name: p.name(), Region: p.text("region"), Key: p.key("public_key", true), Next: p.key("next_key", false), Four: p.addr("address"), Six: p.addr("address6"),
			Endpoint: p.addrPort("endpoint"), Topology: wg.Topology(p.text("topology")), Claimed: p.integer("claimed_ms"),
		}
		if r.valid(pop.Name, pop.Region, p.err) {
			r.pops = append(r.pops, pop)
		}
	}
	for _, row := range peers {
		p := rowReader{table: sqlite.WGPeers, row: row}
		d := wg.Device{
			Name: p.name(), Region: p.text("region"), Key: p.key("public_key", true), Four: p.addr("address"), Six: p.addr("address6"),
			Endpoint: p.addrPort("endpoint"), Via: p.list("via"), Claimed: p.integer("claimed_ms"),
		}
		if d.Claimed == 0 {
			d.Claimed = math.MaxInt64 // without a time the claim comes after all others
		}
		for _, text := range p.list("routes") {
			route, err := netip.ParsePrefix(text)
			p.fail(err)
			d.Routes = append(d.Routes, route)
		}
		if r.valid(d.Name, d.Region, p.err) {
			r.devices = append(r.devices, d)
		}
	}
	slices.SortFunc(r.pops, func(a, b wg.POP) int { return strings.Compare(a.Name, b.Name) })
	return r
}

// valid reports whether a row counts, and adds a problem if not. Names must be restricted
// because they are written into files for wg-quick, which can contain commands.
func (r *tables) valid(name, region string, err error) bool {
	switch {
	case err != nil:
	case !config.IsNodeName(name):
		err = errors.New("invalid name: want 1 to 63 characters from A-Z, a-z, 0-9, dot, _ and -")
	case region != "" && !config.IsRegion(region):
		err = errors.New("invalid region: want 1 to 32 characters from a-z, 0-9, _ and -")
	}
	if err != nil {
		r.problems = append(r.problems, wg.Problem{Name: name, Message: strings.ToValidUTF8(err.Error(), "\uFFFD")})
	}
	return err == nil
}

// pop returns the row of a POP.
func (r *tables) pop(node string) (wg.POP, bool) { return findPOP(r.pops, node) }

// claimedByOthers returns a function that reports whether an IPv4 address is claimed by
// anything but this POP.
func (r *tables) claimedByOthers(node string) func(netip.Addr) bool {
	all := map[netip.Addr]bool{}
	for _, p := range r.pops {
		if p.Name != node {
			all[p.Four] = true
		}
	}
	for _, d := range r.devices {
		all[d.Four] = true
	}
	return func(a netip.Addr) bool { return all[a] }
}

// rowReader parses the columns of one row and keeps the first error.
type rowReader struct {
	table sqlite.Table
	row   []any
	err   error
}

func (p *rowReader) fail(err error) { p.err = cmp.Or(p.err, err) }

// name returns the first column, which is the key. A blob is an error, because it would be
// another row than the text with the same bytes.
func (p *rowReader) name() string {
	if len(p.row) > 0 {
		if _, is := p.row[0].(string); !is {
			p.fail(fmt.Errorf("the overlay row's name has type %T, want text", p.row[0]))
		}
	}
	return p.text(p.table.Columns[0])
}

func (p *rowReader) value(column string) any {
	if len(p.row) < len(p.table.Columns) {
		p.fail(fmt.Errorf("the overlay row has only %d columns, fewer than its table defines", len(p.row)))
		return nil
	}
	return p.table.Value(p.row, column)
}

// text returns a text column, or "" for NULL.
func (p *rowReader) text(column string) string {
	switch v := p.value(column).(type) {
	case nil:
		return ""
	case string:
		return v
	case []byte:
		return string(v)
	default:
		p.fail(fmt.Errorf("column %d of the overlay row has type %T, want text", slices.Index(p.table.Columns, column)+1, v))
		return ""
	}
}

func (p *rowReader) integer(column string) int64 {
	v := p.value(column)
	n, ok := v.(int64)
	if !ok && v != nil {
		p.fail(fmt.Errorf("column %d of the overlay row has type %T, want an integer", slices.Index(p.table.Columns, column)+1, v))
	}
	return n
}

func (p *rowReader) key(column string, required bool) wg.Key {
	text := p.text(column)
	if text == "" && !required {
		return wg.Key{}
	}
	key, err := wg.ParseKey(text)
	p.fail(err)
	return key
}

func (p *rowReader) addr(column string) netip.Addr {
	text := p.text(column)
	if text == "" {
		return netip.Addr{}
	}
	a, err := netip.ParseAddr(text)
	if err == nil && (a.Is4In6() || a.Zone() != "") {
		err = fmt.Errorf("address %q: want a plain IPv4 or IPv6 address, without a suffix such as %%eth0 or a prefix ::ffff: before an IPv4 address", text)
	}
	p.fail(err)
	return a
}

// addrPort returns an endpoint. Broadcast, multicast and similar addresses are errors,
// because a row could otherwise make the POPs send packets to many machines.
func (p *rowReader) addrPort(column string) netip.AddrPort {
	text := p.text(column)
	if text == "" {
		return netip.AddrPort{}
	}
	a, err := parseEndpoint(text)
	p.fail(err)
	return a
}

// parseEndpoint parses the address and port of one host. Zones are refused: they can
// contain any text, even line ends, and mean nothing on another machine.
func parseEndpoint(text string) (netip.AddrPort, error) {
	a, err := netip.ParseAddrPort(text)
	if err == nil && (a.Addr().Zone() != "" || a.Port() == 0 || a.Addr().IsUnspecified() || a.Addr().IsMulticast() || a.Addr().Unmap() == netip.AddrFrom4([4]byte{255, 255, 255, 255})) {
		err = fmt.Errorf("invalid WireGuard endpoint %q: want the address and port of one host", text)
	}
	if err != nil {
		return netip.AddrPort{}, err
	}
	return netip.AddrPortFrom(a.Addr().Unmap(), a.Port()), nil
}

func (p *rowReader) list(column string) (list []string) {
	for item := range strings.SplitSeq(p.text(column), ",") {
		if item = strings.TrimSpace(item); item != "" {
			list = append(list, item)
		}
	}
	return list
}
