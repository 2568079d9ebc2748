package meshwide

import (
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/edgeproxy/edgeproxy/geo"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/mesh/httproute"
)

var countries = sync.OnceValue(func() *geo.Table {
	table, _ := geo.NewTable(nil) // only overrides can be invalid
	return table
})

// regions has examples of countries for the codes of regions that are no country.
var regions = map[string]string{"EU": "DE and FR", "AP": "JP and SG"}

// languages has the countries for codes of languages that are no country's.
var languages = map[string][]string{
	"CS": {"CZ"}, "DA": {"DK"}, "EL": {"GR"}, "EN": {"GB", "US"}, "FA": {"IR"}, "HE": {"IL"}, "HI": {"IN"},
	"JA": {"JP"}, "KA": {"GE"}, "KO": {"KR"}, "NB": {"NO"}, "SQ": {"AL"}, "UR": {"PK"}, "ZH": {"CN"},
}

// CountryWarnings returns a warning with the likely meaning if code, in upper case, is not empty and no country. It is
// no error, because an address database can have codes that are newer than this program.
func CountryWarnings(code string) []string {
	table := countries()
	if code == "" || table.Name(code) != "" {
		return nil
	}
	text := code + " is not a country code, so the rule matches no client"
	if examples, ok := regions[code]; ok {
		return []string{fmt.Sprintf("%s: %s is a region; add a rule for each of its countries, such as %s", text, strings.ToLower(code), examples)}
	}
	likely, isLanguage := languages[code]
	for _, c := range table.Codes() {
		if !isLanguage && len(likely) < 3 && strings.HasPrefix(strings.ToUpper(table.Name(c)), code) {
			likely = append(likely, c)
		}
	}
	if len(likely) == 0 {
		return []string{text + ": use an ISO 3166-1 code, such as BR"}
	}
	var names []string
	for _, c := range likely {
		names = append(names, fmt.Sprintf("%s (%s)", c, table.Name(c)))
	}
	return []string{text + ": did you mean " + strings.Join(names, " or ") + "?"}
}

// NamingCountry describes a client rule, route or service that admits or denies clients by country. It returns ""
// if there is none.
func NamingCountry(snap *mesh.Snapshot, now time.Time) string {
	for _, rule := range snap.ClientRules {
		if hasEnded := !rule.Until.IsZero() && !now.Before(rule.Until); rule.Clients.Country != "" && !hasEnded {
			return "the client rule for " + rule.Clients.Country
		}
	}
	for _, s := range snap.Services {
		if s.Maintenance && slices.ContainsFunc(s.MaintenanceExcept, isCountry) {
			return "the maintenance of " + s.App
		}
		for _, r := range s.Routes {
			if slices.ContainsFunc(slices.Concat(r.Settings["allow"], r.Settings["except"]), isCountry) {
				return fmt.Sprintf("the route %s of %s", r.Pattern, s.App)
			}
		}
	}
	return ""
}

func isCountry(clients string) bool {
	set, err := httproute.ParseClientSet(clients)
	return err == nil && set.Country != ""
}
