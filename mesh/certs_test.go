package mesh_test

import (
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/mesh/meshtest"
	"pgregory.net/rapid"
)

var certNames = []string{"a.test", "b.test", "c.test", "d.test"}

// describeCerts returns all that a snapshot says about certificates.
func describeCerts(s *mesh.Snapshot) string {
	var text strings.Builder
	for c := range s.Certs.All() {
		fmt.Fprintf(&text, "%+v\n", *c)
	}
	for k := range s.Certs.AllCopies() {
		sealed, _ := s.Certs.Sealed(k)
		fmt.Fprintln(&text, k, sealed)
	}
	fmt.Fprintln(&text, s.Certs.Len(), s.Certs.HasChallenges(), slices.Collect(s.Certs.Challenges()), s.DNSRecords, s.Problems)
	return text.String()
}

// changeCertRows changes one of the three tables at random. It leaves the earlier slices as they are.
func changeCertRows(t *rapid.T, rows *mesh.Rows) {
	name, value := rapid.SampledFrom(certNames).Draw(t, "name"), rapid.SampledFrom([]string{"x", "y", "z"}).Draw(t, "value")
	cert := mesh.Cert{Names: []string{name}, Chain: value, Orders: mesh.CertOrders{Previous: value}}
	if value == "x" {
		cert.Challenges = []mesh.Challenge{{Type: "dns-01", Name: name, Token: "a", Proof: "b"}}
	}
	fresh := meshtest.CertRows([]mesh.Cert{cert}, map[mesh.CertKey]string{{Key: name, POP: "eu"}: value})
	which := rapid.IntRange(0, 2).Draw(t, "table")
	table, row := []*[][]any{&rows.Certs, &rows.CertOrders, &rows.CertKeys}[which], slices.Concat(fresh.Certs, fresh.CertOrders, fresh.CertKeys)[which]
	next := slices.Clone(*table)
	at := slices.IndexFunc(next, func(old []any) bool { return old[0] == row[0] })
	if at >= 0 {
		next = slices.Delete(next, at, at+1)
	}
	switch rapid.SampledFrom([]string{"in place", "last", "last", "first", "delete", "read again", "invalid value", "invalid key"}).Draw(t, "change") {
	case "in place":
		next = slices.Insert(next, max(at, 0), row)
	case "last":
		next = append(next, row)
	case "first":
		next = slices.Insert(next, 0, row)
	case "read again":
		next = slices.DeleteFunc(next, func(old []any) bool { return old[0] == nil })
		for i := range next {
			next[i] = slices.Clone(next[i])
		}
		next = rapid.Permutation(next).Draw(t, "order")
	case "invalid value":
		row[rapid.IntRange(1, len(row)-1).Draw(t, "column")] = []byte{0xff}
		next = append(next, row)
	case "invalid key":
		row[0] = nil
		next = append(next, row)
	}
	*table = next
}

func TestCertsAfterChangesAreThoseOfAllRows(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		var rows mesh.Rows
		last := mesh.NewSnapshot(meshtest.Self, rows, nil)
		followed := map[string]*mesh.Cert{} // by Since alone
		for range 20 {
			for range rapid.IntRange(1, 3).Draw(t, "changes") {
				changeCertRows(t, &rows)
			}
			before, next := describeCerts(last), last.WithRows(rows, nil)
			if got, want := describeCerts(next), describeCerts(mesh.NewSnapshot(meshtest.Self, rows, nil)); got != want {
				t.Fatalf("by the changes:\n%s\nby all rows:\n%s", got, want)
			}
			if describeCerts(last) != before {
				t.Fatal("the earlier snapshot has changed")
			}
			for old, now := range next.Certs.Since(last.Certs) {
				if now == nil {
					delete(followed, old.ID)
				} else {
					followed[now.ID] = now
				}
			}
			all := maps.Collect(func(yield func(string, *mesh.Cert) bool) {
				next.Certs.All()(func(c *mesh.Cert) bool { return yield(c.ID, c) })
			})
			if !reflect.DeepEqual(followed, all) {
				t.Fatalf("Since gives %v, want %v", followed, all)
			}
			last = next
		}
	})
}

func TestSnapshotsShareUnchangedCerts(t *testing.T) {
	var all []mesh.Cert
	keys := map[mesh.CertKey]string{}
	for _, name := range certNames {
		all, keys[mesh.CertKey{Key: name, POP: "eu"}] = append(all, mesh.Cert{Names: []string{name}}), "sealed"
	}
	rows := meshtest.CertRows(all, keys)
	before := mesh.NewSnapshot(meshtest.Self, rows, nil)
	changed := meshtest.CertRows([]mesh.Cert{{Names: []string{"b.test"}, Chain: "new"}}, map[mesh.CertKey]string{{Key: "new", POP: "eu"}: "sealed"})
	rows.Certs, rows.CertKeys = slices.Concat(rows.Certs[:1], rows.Certs[2:], changed.Certs), slices.Concat(rows.CertKeys, changed.CertKeys)
	after := before.WithRows(rows, nil).Certs
	for _, name := range certNames {
		if isShared := after.Get(name) == before.Certs.Get(name); isShared != (name != "b.test") {
			t.Errorf("%s is shared: %t", name, isShared)
		}
	}
	if got := slices.Collect(after.KeysSince(before.Certs)); !slices.Equal(got, []string{"new"}) {
		t.Errorf("the keys %v have changed, want only the new one", got)
	}
}

func TestRowChanges(t *testing.T) {
	rows := map[rune][]any{'a': {"a", "a"}, 'b': {"b", "b"}, 'c': {"c", "c"}, 'B': {"b", "B"}}
	table := func(letters string) (all [][]any) {
		for _, letter := range letters {
			all = append(all, rows[letter])
		}
		return all
	}
	for _, c := range []struct{ earlier, now, want string }{
		{"abc", "abc", ""}, {"", "ab", "+a+b"}, {"ab", "", "-a-b"}, {"abc", "ac", "-b"}, {"ab", "abc", "+c"},
		{"abc", "aBc", "-b+B"}, {"abc", "acB", "-b+B"}, {"bc", "abc", "-b-c+a+b+c"},
	} {
		got := ""
		for removed, added := range mesh.RowChanges(table(c.earlier), table(c.now)) {
			if removed != nil {
				got += fmt.Sprint("-", removed[1])
			}
			if added != nil {
				got += fmt.Sprint("+", added[1])
			}
		}
		if got != c.want {
			t.Errorf("%q to %q: %q, want %q", c.earlier, c.now, got, c.want)
		}
	}
}
