package mmdb

import (
	"fmt"

	"github.com/oschwald/maxminddb-golang/v2/mmdbdata"

	"github.com/edgeproxy/edgeproxy/geo"
)

// record is the data about a network. These schemas are known:
//
//	MaxMind, DB-IP   {"country": {"iso_code": "BR", …}, "registered_country": {"iso_code": "US", …},
//	                  "location": {"latitude": -23.5, "longitude": -46.6, …}, …}
//	flat             {"country_code": "BR", "latitude": -23.5, "longitude": -46.6, …}
//	IPinfo           {"country": "BR", "country_name": "Brazil", …}, or {"country_code": "BR", "country": "Brazil", …}
//
// A field of another type than expected counts as missing: an unknown schema is no damage.
type record struct {
	country     alpha2 // as in the file
	hasPosition bool
	position    geo.Position
}

// alpha2 is a country code. The zero value means none.
type alpha2 [2]byte

func (a alpha2) known() bool { return a != alpha2{} }

// maxFields limits the work that a damaged record can cause. The largest real records have some 30 fields on a level.
const maxFields = 1024

// read reads the record at c into rec, which must be zero. It does not allocate, because it does not copy keys and
// strings. (The reader's own Decode needs a pointer in an interface, which allocates, and makes a new string of every
// value.) Functions here fill structs through pointers, because returning them by value took 50 of 200 ns.
func (rec *record) read(c mmdbdata.Cursor) error {
	var f fields
	var flat, text, registered alpha2
	var lat, lon coordinate
	for f.open(c); !(rec.country.known() && lat.ok && lon.ok) && f.next(); {
		switch string(f.key) {
		case "country_code":
			flat, f.err = countryCode(f.value)
		case "country":
			if rec.country, f.err = isoCode(f.value); f.err == nil && !rec.country.known() {
				text, f.err = countryCode(f.value)
			}
		case "registered_country":
			registered, f.err = isoCode(f.value)
		case "location":
			f.err = location(f.value, &lat, &lon)
		case "latitude":
			f.err = lat.read(f.value)
		case "longitude":
			f.err = lon.read(f.value)
		}
	}
	if f.err != nil {
		return f.err
	}
	// The country in which the network is used, or else the one in which it is registered.
	if !rec.country.known() {
		rec.country = flat
	}
	if !rec.country.known() {
		rec.country = text
	}
	if !rec.country.known() {
		rec.country = registered
	}
	if lat.ok && lon.ok {
		rec.position = geo.Position{Lat: lat.degrees, Lon: lon.degrees}
		// Files have 0,0 for networks without a position; nobody lives there.
		rec.hasPosition = rec.position.Valid() && rec.position != geo.Position{}
	}
	return nil
}

// isoCode returns the iso_code of a country's map, or zero if there is none.
func isoCode(c mmdbdata.Cursor) (alpha2, error) {
	kind, err := c.Kind()
	if err != nil || kind != mmdbdata.KindMap {
		return alpha2{}, err
	}
	var f fields
	for f.open(c); f.next(); {
		if string(f.key) == "iso_code" {
			return countryCode(f.value)
		}
	}
	return alpha2{}, f.err
}

func location(c mmdbdata.Cursor, lat, lon *coordinate) error {
	kind, err := c.Kind()
	if err != nil || kind != mmdbdata.KindMap {
		return err
	}
	var f fields
	for f.open(c); !(lat.ok && lon.ok) && f.next(); {
		switch string(f.key) {
		case "latitude":
			f.err = lat.read(f.value)
		case "longitude":
			f.err = lon.read(f.value)
		}
	}
	return f.err
}

// countryCode returns a string of two bytes, or zero if the value is anything else.
func countryCode(c mmdbdata.Cursor) (alpha2, error) {
	kind, err := c.Kind()
	if err != nil || kind != mmdbdata.KindString {
		return alpha2{}, err
	}
	// ReadMapKey reads any string, and unlike other methods it does not copy the string.
	s, _, err := c.ReadMapKey()
	if err != nil || len(s) != len(alpha2{}) {
		return alpha2{}, err
	}
	return alpha2(s), nil
}

type coordinate struct {
	degrees float64
	ok      bool
}

func (x *coordinate) read(c mmdbdata.Cursor) error {
	kind, err := c.Kind()
	if err != nil || kind != mmdbdata.KindFloat64 && kind != mmdbdata.KindFloat32 {
		return err
	}
	x.degrees, _, err = c.ReadFloat()
	x.ok = err == nil
	return err
}

// fields iterates over a map. It skips a value only at the next call of next, so that stopping early costs nothing.
type fields struct {
	key   []byte // part of the file's data; read-only
	value mmdbdata.Cursor
	err   error

	first     mmdbdata.Cursor // the first key
	remaining uint
	started   bool
}

// open starts with the map at c. It sets err if the value is not a map or has too many fields.
func (f *fields) open(c mmdbdata.Cursor) {
	m, err := c.MapReader()
	if err == nil && m.Len() > maxFields {
		err = fmt.Errorf("an entry of the GeoIP database has too many fields: %d", m.Len())
	}
	if err != nil {
		f.err = err
		return
	}
	f.first, f.remaining = m.First(), m.Len()
}

// next moves to the next field. It returns false after the last one or an error.
func (f *fields) next() bool {
	if f.err != nil || f.remaining == 0 {
		return false
	}
	at := f.first
	if f.started {
		if at, f.err = f.value.Skip(); f.err != nil {
			return false
		}
	}
	f.started = true
	f.remaining--
	f.key, f.value, f.err = at.ReadMapKey()
	return f.err == nil
}
