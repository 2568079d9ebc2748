package mesh

import (
	"cmp"
	"iter"
	"reflect"
	"slices"
	"strings"

	"github.com/edgeproxy/edgeproxy/internal/sorted"
)

// Certs has the certificates that the POPs order by ACME, and their private keys. It is immutable, and the zero value
// is empty. A mesh can have thousands of them, so snapshots share all that has not changed. Code that runs after
// each change, or each second, must not call All.
type Certs struct {
	byID       sorted.Map[*Cert]
	challenged sorted.Map[*Cert]       // those with open challenges
	orders     sorted.Map[*CertOrders] // also those whose certificate has not arrived
	keys       sorted.Map[*sealedKey]  // by CertKey.ID

	rows     certRows // that it was made from
	problems []Problem
}

type sealedKey struct {
	CertKey
	sealed string
}

// certRows are the rows of the tables certs, cert_orders and cert_keys.
type certRows struct{ certs, orders, keys [][]any }

func (r certRows) isSame(other certRows) bool {
	return SameSlice(r.certs, other.certs) && SameSlice(r.orders, other.orders) && SameSlice(r.keys, other.keys)
}

// Len returns the number of certificates.
func (c Certs) Len() int { return c.byID.Len() }

// All yields the certificates, sorted by ID. They must not be changed.
func (c Certs) All() iter.Seq[*Cert] { return c.byID.Values("") }

// Get returns the certificate for exactly these names, or nil.
func (c Certs) Get(names ...string) *Cert { return c.byID.Get(CertID(names)) }

// Since yields the earlier and the present state of each certificate that may have changed. One of the two can be nil.
func (c Certs) Since(earlier Certs) iter.Seq2[*Cert, *Cert] { return c.byID.Since(earlier.byID) }

// Challenges yields the open challenges of all certificates.
func (c Certs) Challenges() iter.Seq[Challenge] {
	return func(yield func(Challenge) bool) {
		for cert := range c.challenged.Values("") {
			for _, x := range cert.Challenges {
				if !yield(x) {
					return
				}
			}
		}
	}
}

// HasChallenges reports whether a certificate authority is checking any name.
func (c Certs) HasChallenges() bool { return c.challenged.Len() > 0 }

// Sealed returns an encrypted private key, or false if there is no such copy.
func (c Certs) Sealed(k CertKey) (sealed string, found bool) {
	if row := c.keys.Get(k.ID()); row != nil {
		return row.sealed, true
	}
	return "", false
}

// Copies returns the copies of the private key with this fingerprint.
func (c Certs) Copies(key string) []CertKey { return slices.Collect(c.copiesWithPrefix(key + " ")) }

// AllCopies yields the copies of all private keys.
func (c Certs) AllCopies() iter.Seq[CertKey] { return c.copiesWithPrefix("") }

// HoldersOfMissingKeys returns the POPs that have a copy of a private key of which pop has none.
func (c Certs) HoldersOfMissingKeys(pop string) map[string]bool {
	holders := map[string]bool{}
	var copies []CertKey // of one key, which follow each other
	endKey := func() {
		if !slices.ContainsFunc(copies, func(k CertKey) bool { return k.POP == pop }) {
			for _, k := range copies {
				holders[k.POP] = true
			}
		}
		copies = copies[:0]
	}
	for k := range c.AllCopies() {
		if len(copies) > 0 && copies[0].Key != k.Key {
			endKey()
		}
		copies = append(copies, k)
	}
	endKey()
	return holders
}

func (c Certs) copiesWithPrefix(prefix string) iter.Seq[CertKey] {
	return func(yield func(CertKey) bool) {
		c.keys.Values(prefix)(func(row *sealedKey) bool { return yield(row.CertKey) })
	}
}

// KeysSince yields the fingerprint of each private key of which a copy may have changed, perhaps more than once.
func (c Certs) KeysSince(earlier Certs) iter.Seq[string] {
	return func(yield func(string) bool) {
		c.keys.Since(earlier.keys)(func(old, now *sealedKey) bool { return yield(cmp.Or(now, old).Key) })
	}
}

// withRows returns the certificates of other rows. It parses only those rows that c was not made from.
func (c Certs) withRows(rows certRows) Certs {
	if rows.isSame(c.rows) {
		return c
	}
	if len(c.problems) == 0 && len(rows.certs) > 0 {
		if next := c.withChanges(rows); len(next.problems) == 0 {
			return next
		}
	}
	return Certs{}.withChanges(rows) // problems are rare, and a row without an ID is named by its position
}

func (c Certs) withChanges(rows certRows) Certs {
	var found Snapshot // for its Problems
	changed := parseChanges(c.rows.certs, rows.certs, func(row []any, i int) *Cert {
		cert, err := ParseCert(row)
		found.addProblems(certs.Name, rowName(row, i), len(cert.Names) > 0, err)
		if len(cert.Names) == 0 {
			return nil
		}
		return &cert
	})
	orders := parseChanges(c.rows.orders, rows.orders, func(row []any, i int) *CertOrders {
		var o CertOrders
		if errs := readRow(certOrders, &o, row); errs != nil {
			found.addProblems(certOrders.Name, rowName(row, i), !errs.has("id"), errs)
		}
		return &o
	})
	keys := parseChanges(c.rows.keys, rows.keys, func(row []any, i int) *sealedKey {
		k, sealed, err := ParseCertKey(row)
		if err != nil {
			found.addProblem(certKeys.Name, rowName(row, i), err)
			return nil
		}
		return &sealedKey{k, sealed}
	})
	next := Certs{orders: c.orders.With(orders), keys: c.keys.With(keys), rows: rows, problems: found.Problems}
	for id := range orders {
		if _, isChanged := changed[id]; !isChanged && c.byID.Get(id) != nil {
			changed[id] = new(*c.byID.Get(id))
		}
	}
	challenged := map[string]*Cert{}
	for id, cert := range changed {
		if cert != nil {
			cert.Orders = *cmp.Or(next.orders.Get(id), &CertOrders{})
		}
		if cert != nil && len(cert.Challenges) > 0 {
			challenged[id] = cert
		} else if c.challenged.Get(id) != nil {
			challenged[id] = nil
		}
	}
	next.byID, next.challenged = c.byID.With(changed), c.challenged.With(challenged)
	return next
}

// parseChanges returns the value of each row that differs from earlier, by its key. That is nil if the row is gone or
// invalid. parse gets the row and its number among the new ones.
func parseChanges[T any](earlier, rows [][]any, parse func(row []any, i int) *T) map[string]*T {
	changes, count := map[string]*T{}, 0
	for removed, added := range RowChanges(earlier, rows) {
		if reflect.DeepEqual(removed, added) { // the whole table was read again
			continue
		}
		if _, isKnown := changes[keyOf(removed)]; removed != nil && !isKnown {
			changes[keyOf(removed)] = nil
		}
		if added == nil {
			continue
		}
		if value := parse(added, count); value != nil {
			changes[keyOf(added)] = value
		}
		count++
	}
	return changes
}

// addCertificates adds the rows of service_certs, certs, cert_orders and cert_keys. The services must have been
// added before. Invalid rows are added to Problems.
func (s *Snapshot) addCertificates(rows Rows, earlier Certs) {
	extend(s, serviceCerts, rows.ServiceCerts, s.findService)
	s.Certs = earlier.withRows(certRows{rows.Certs, rows.CertOrders, rows.CertKeys})
	s.Problems = append(s.Problems, s.Certs.problems...)
	for x := range s.Certs.Challenges() {
		s.addChallengeRecords(x)
	}
}

// challengeLabel is the first label of the name at which an authority looks up a dns-01 challenge.
const challengeLabel = "_acme-challenge"

// addChallengeRecords adds TXT records for a dns-01 challenge to the public zones. The one
// for shop.example.com is _acme-challenge.shop.example.com.ZONE, to which a CNAME can point. If
// example.com is itself a public zone, the authority asks for _acme-challenge.shop.ZONE. Which one
// is not known here, so there is a record for every number of labels.
func (s *Snapshot) addChallengeRecords(x Challenge) {
	if x.Type != "dns-01" {
		return
	}
	name := challengeLabel
	for label := range strings.SplitSeq("."+strings.TrimPrefix(x.Name, "*."), ".") {
		if label != "" {
			name += "." + strings.ToLower(label)
		}
		if len(name) > maxDNSName {
			break
		}
		r, err := ParseDNSRecord([]any{"acme " + x.Token + " " + name, name, "TXT", x.Proof})
		if err == nil {
			s.DNSRecords = append(s.DNSRecords, r)
		}
	}
}
