// Command compare fails if a new country file moves too many IPv4 addresses to another region. geo/update_country_file.sh runs it.
//
//	go run ./geo/mmdb/compare OLD.mmdb NEW.mmdb
package main

import (
	"encoding/binary"
	"fmt"
	"net/netip"
	"os"

	"github.com/edgeproxy/edgeproxy/geo"
	"github.com/edgeproxy/edgeproxy/geo/mmdb"
)

const (
	maxMovedPercent = 5.0
	samples         = 1 << 20 // one address of each /20
)

func main() {
	if len(os.Args) != 3 {
		fmt.Fprintln(os.Stderr, "usage: compare OLD.mmdb NEW.mmdb")
		os.Exit(2)
	}
	moved, err := movedPercent(os.Args[1], os.Args[2])
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
	fmt.Printf("The new file changes the region of %.1f %% of IPv4 addresses.\n", moved)
	if moved > maxMovedPercent {
		fmt.Fprintf(os.Stderr, "The limit is %.0f %%, so the file may be faulty. Try again with the next day's file.\n", maxMovedPercent)
		os.Exit(1)
	}
}

// movedPercent estimates the share of IPv4 addresses whose region differs in two files. Gaining or losing a region counts too.
func movedPercent(oldPath, newPath string) (float64, error) {
	table, err := geo.NewTable(nil)
	if err != nil {
		return 0, err
	}
	before, err := mmdb.New(mmdb.Config{Path: oldPath}, table)
	if err != nil {
		return 0, err
	}
	after, err := mmdb.New(mmdb.Config{Path: newPath}, table)
	if err != nil {
		return 0, err
	}
	moved := 0
	for i := range uint32(samples) {
		addr := netip.AddrFrom4([4]byte(binary.BigEndian.AppendUint32(nil, i*(1<<32/samples))))
		if before.Lookup(addr).Region != after.Lookup(addr).Region {
			moved++
		}
	}
	return 100 * float64(moved) / samples, nil
}
