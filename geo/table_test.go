package geo

import (
	"slices"
	"strings"
	"testing"

	"pgregory.net/rapid"
)

// wantRegions spells out where every country belongs, independently of the code: the first line of each region is the
// Rust edgeProxy's list, the others are the rest of each continent.
var wantRegions = map[Region]string{
	SA: `BR AR CL PE CO UY PY BO EC VE
	     FK GF GY SR`,
	US: `US CA MX
	     AG AI AW BB BL BM BQ BS BZ CR CU CW DM DO GD GL GP GT HN HT JM KN KY LC MF MQ MS NI PA PM PR SV SX TC TT VC VG VI`,
	EU: `PT ES FR DE NL IT GB IE BE CH AT PL CZ SE NO DK FI RU UA
	     AD AL AX BA BG BY CY EE FO GG GI GR HR HU IM IS JE LI LT LU LV MC MD ME MK MT RO RS SI SJ SK SM VA XK`,
	AP: `JP KR TW HK SG MY TH VN ID PH AU NZ CN IN
	     AE AF AM AZ BD BH BN BT CC CX GE IL IO IQ IR JO KG KH KP KW KZ LA LB LK MM MN MO MV NP OM PK PS QA SA SY TJ TM TR UZ YE
	     AS CK FJ FM GU KI MH MP NC NF NR NU PF PG PN PW SB TK TL TO TV UM VU WF WS`,
	AF: `AC AO BF BI BJ BW CD CF CG CI CM CV DJ DZ EG EH ER ET GA GH GM GN GQ GW KE KM LR LS LY MA MG ML MR MU MW MZ NA NE NG
	     RE RW SC SD SH SL SN SO SS ST SZ TA TD TG TN TZ UG YT ZA ZM ZW`,
	"": `AQ BV GS HM TF`,
}

func table(t testing.TB, overrides map[string]Region) *Table {
	t.Helper()
	table, err := NewTable(overrides)
	if err != nil {
		t.Fatal(err)
	}
	return table
}

func TestTableRegions(t *testing.T) {
	table := table(t, nil)
	var listed []string
	for region, codes := range wantRegions {
		for _, code := range strings.Fields(codes) {
			listed = append(listed, code)
			p, ok := table.Place(code)
			if !ok || p.Country != code || p.Region != region || !p.At.Known() {
				t.Errorf("Place(%s) = %+v, %t; want region %q and a position", code, p, ok, region)
			}
		}
	}
	slices.Sort(listed)
	if codes := table.Codes(); !slices.Equal(codes, listed) {
		t.Errorf("countries of the table:\n%v\nof this test:\n%v", codes, listed)
	}
	if n := strings.Count(strings.TrimSpace(countriesCSV), "\n"); n != len(listed) {
		t.Errorf("countries.csv has %d rows, the table %d countries", n, len(listed))
	}
}

// TestTablePositions checks that a country lies near its largest city. The US lies in its middle.
func TestTablePositions(t *testing.T) {
	table := table(t, nil)
	for code, near := range map[string]Position{
		"AU": {-33.9, 151.2}, "RU": {55.8, 37.6}, "CA": {43.7, -79.4}, "CN": {31.2, 121.5}, "BR": {-23.5, -46.6}, "MY": {3.1, 101.7},
		"ID": {-6.2, 106.8}, "DZ": {36.7, 3.1}, "KZ": {43.3, 76.9}, "NZ": {-36.9, 174.8}, "FJ": {-18.1, 178.4}, "US": {39.8, -98.6},
	} {
		if p, _ := table.Place(code); p.At.Distance(near.Vector()) > 500 {
			t.Errorf("%s lies %.0f km from where it should", code, p.At.Distance(near.Vector()))
		}
	}
}

// TestCities checks places.csv: a city is in the region of its country's clients, and its names are unique.
func TestCities(t *testing.T) {
	table, seen := table(t, nil), map[string]bool{}
	for _, city := range Cities() {
		country, _ := table.Place(city.Country)
		_, code, _ := strings.Cut(string(city.Region), "-")
		if at, _ := RegionPosition(city.Region); at != city.Position || at.Vector().Distance(country.At) > 6000 {
			t.Errorf("%v is not in its country", city)
		}
		if city.Region.Parent() != country.Region || len(code) != 3 || seen[code] || seen[city.Name] {
			t.Errorf("%v has a wrong name or region", city)
		}
		seen[code], seen[city.Name] = true, true
	}
	if len(seen) < 2*80 {
		t.Errorf("%d names", len(seen))
	}
}

func TestParent(t *testing.T) {
	for region, want := range map[Region]Region{"us": "us", "us-sjc": "us", "us-west-2": "us", "us-": "us", "-a": "-a", "": ""} {
		if got := region.Parent(); got != want {
			t.Errorf("%q belongs to %q, want %q", region, got, want)
		}
	}
	if Region("us-west").Locate(nil) != US.Locate(nil) || Region("us-sjc").Locate(nil) == US.Locate(nil) || Region("mars-1").Locate(nil).Known() {
		t.Error("a region lies at its city, or else where its parent does")
	}
}

func TestTableCodes(t *testing.T) {
	table := table(t, nil)
	for _, code := range []string{"BR", "br", "Br", "bR"} {
		if p, ok := table.Place(code); !ok || p.Country != "BR" || table.Name(code) != "Brazil" {
			t.Errorf("Place(%q) = %+v, %t, Name %q", code, p, ok, table.Name(code))
		}
	}
	for _, code := range []string{"ZZ", "EU", "zz"} {
		want := Place{Country: strings.ToUpper(code)}
		if p, ok := table.Place(code); ok || p != want || table.Name(code) != "" {
			t.Errorf("Place(%q) = %+v, %t, Name %q; want %+v, false", code, p, ok, table.Name(code), want)
		}
	}
	for _, code := range []string{"", "B", "BRA", "B1", "1B", "@A", "A[", "A{", "A`", "\x01\x02", "ß", "\xff\xff", " BR", "B\x00"} {
		if p, ok := table.Place(code); ok || p != (Place{}) || table.Name(code) != "" {
			t.Errorf("Place(%q) = %+v, %t, Name %q; want nothing", code, p, ok, table.Name(code))
		}
	}
	codes := table.Codes()
	clear(codes)
	if slices.Contains(table.Codes(), "") {
		t.Error("the caller of Codes wrote into the table")
	}
}

func TestTableOverrides(t *testing.T) {
	table := table(t, map[string]Region{"tr": EU, "BR": "GRU-1", "Ru": "", "aq": AP})
	for code, want := range map[string]Region{"TR": EU, "BR": "gru-1", "RU": "", "AQ": AP, "AR": SA, "GR": EU} {
		if p, ok := table.Place(code); !ok || p.Region != want || !p.At.Known() {
			t.Errorf("Place(%s) = %+v, %t; want region %q", code, p, ok, want)
		}
	}
	if p, _ := table.Place("TR"); p.Country != "TR" {
		t.Errorf("override changed the code to %q", p.Country)
	}
}

func TestTableOverridesRefused(t *testing.T) {
	table, err := NewTable(map[string]Region{"ZZ": EU, "DEU": EU, "": EU, "de": "eu west", "FR": US, "fr": EU, "IT": AP})
	if err == nil || table != nil {
		t.Fatalf("NewTable = %v, %v; want an error only", table, err)
	}
	for _, want := range []string{`"ZZ"`, `"DEU"`, `""`, `"de"`, `"eu west"`, `FR is given twice, as "FR" and "fr"`} {
		if !strings.Contains(err.Error(), want) {
			t.Errorf("error does not name %s:\n%v", want, err)
		}
	}
	if strings.Contains(err.Error(), "IT") {
		t.Errorf("error names a good override:\n%v", err)
	}
}

func TestLoadRefuses(t *testing.T) {
	const head = "alpha2,name,continent,lat,lon\n"
	for name, text := range map[string]string{
		"empty":             "",
		"heading only":      head,
		"missing field":     head + "BR,Brazil,SA,-10\n",
		"three letters":     head + "BRA,Brazil,SA,-10,-53\n",
		"no name":           head + "BR,,SA,-10,-53\n",
		"unknown continent": head + "BR,Brazil,XX,-10,-53\n",
		"bad position":      head + "BR,Brazil,SA,-53,-200\n",
		"twice":             head + "BR,Brazil,SA,-10,-53\nBR,Brazil,SA,-10,-53\n",
	} {
		if err := (&Table{}).load(text); err == nil {
			t.Errorf("%s: accepted", name)
		}
	}
}

// TestPlaceTotal: any string gives an answer whose code is the upper-case form of the question, or nothing at all.
func TestPlaceTotal(t *testing.T) {
	table := table(t, nil)
	rapid.Check(t, func(t *rapid.T) {
		code := rapid.OneOf(rapid.String(), rapid.StringN(2, 2, 2)).Draw(t, "code")
		p, ok := table.Place(code)
		if p.Country != "" && p.Country != strings.ToUpper(code) || ok && !slices.Contains(table.codes, p.Country) {
			t.Fatalf("Place(%q) = %+v, %t", code, p, ok)
		}
	})
}

func TestPlaceAllocs(t *testing.T) {
	table := table(t, nil)
	raw := [][]byte{[]byte("BR"), []byte("br"), []byte("ZZ"), []byte(""), []byte("no country at all")}
	if n := testing.AllocsPerRun(1000, func() {
		for _, b := range raw {
			table.Place(string(b)) // from bytes, as geo/mmdb asks: Place must not keep its argument
		}
	}); n != 0 {
		t.Errorf("Place allocates %v times", n)
	}
}

func BenchmarkPlace(b *testing.B) {
	table := table(b, nil)
	b.ReportAllocs()
	for b.Loop() {
		if p, ok := table.Place("BR"); !ok || p.Region != SA {
			b.Fatal(p)
		}
	}
}

func BenchmarkNewTable(b *testing.B) {
	b.ReportAllocs()
	for b.Loop() {
		table(b, nil)
	}
}
