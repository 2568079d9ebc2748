package options_test

import (
	"errors"
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/crdt/sqlite"
	"github.com/edgeproxy/edgeproxy/internal/routes"
	"github.com/edgeproxy/edgeproxy/node/internal/rows/options"
)

func TestPutAndDelete(t *testing.T) {
	store, err := sqlite.Open(t.Context(), filepath.Join(t.TempDir(), "routing.db"))
	if err != nil {
		t.Fatal(err)
	}
	defer store.Close()
	put := func(app string, change options.Change) func(*sqlite.Tx) error {
		change.Lacking = func(string) []string { return []string{"eu-1"} }
		return func(tx *sqlite.Tx) error { return options.Put(tx, sqlite.Services, app, change) }
	}
	private, public := map[string]any{"private": true}, map[string]any{"private": false}
	const ofA, ofAB = "services/a/restrict_private", "services/a/b/restrict_private"

	err = store.Write(t.Context(), put("a", options.Change{Values: private}))
	if !errors.Is(err, api.ErrConflict) || !strings.Contains(err.Error(), "eu-1") {
		t.Errorf("an option that a POP lacks: %v", err)
	}
	for _, step := range []struct {
		name  string
		write func(*sqlite.Tx) error
		want  []string
	}{
		{"forced", put("a/b", options.Change{Values: private, Force: true}), []string{ofAB}},
		{"another app", put("a", options.Change{Values: private, Force: true}), []string{ofAB, ofA}},
		{"unknown option", func(tx *sqlite.Tx) error { return tx.Put(sqlite.Options, "services/a/x", nil) }, []string{ofAB, ofA, "services/a/x"}},
		{"a new service keeps only restrictions", put("a", options.Change{New: true}), []string{ofAB, ofA}},
		{"deleted", func(tx *sqlite.Tx) error { _, err := options.Delete(tx, sqlite.Services, "a"); return err }, []string{ofAB}},
		{"removing needs no force", put("a/b", options.Change{Values: public}), nil},
	} {
		var ids []string
		err := store.Write(t.Context(), func(tx *sqlite.Tx) (err error) {
			if err = step.write(tx); err == nil {
				ids, err = tx.Keys(sqlite.Options, "")
			}
			return err
		})
		if err != nil || fmt.Sprint(ids) != fmt.Sprint(step.want) {
			t.Errorf("%s: %q, %v; want %q", step.name, ids, err, step.want)
		}
	}
}

func TestChecksThatAPOPLacks(t *testing.T) {
	for check, refused := range map[string]bool{"grpc": true, " grpcs service=a": true, "https": false, "http path=/grpc": false} {
		change := options.Change{Values: map[string]any{"health_check": check}, Lacking: func(ability string) []string {
			return map[string][]string{"grpc-checks": {"old"}}[ability]
		}}
		if err := change.CheckKnown(sqlite.Services); errors.Is(err, api.ErrConflict) != refused {
			t.Errorf("%q: %v", check, err)
		}
	}
}

func TestWordsOfRoutesThatAPOPLacks(t *testing.T) {
	for words, refused := range map[string]bool{
		"response_header=-A response_header=+B:1": true, "response_header=A:1 response_header=A:2": true, "request_header=A:1 request_header=A:2": true,
		"response_header=Vary:A response_header=B:+1 request_header=B:{client}": false,
	} {
		change := options.Change{Values: map[string]any{"routes": "/ " + words}, Lacking: func(ability string) []string {
			return map[string][]string{"target-options": {"old"}}[ability]
		}}
		if err := change.CheckKnown(sqlite.Services); errors.Is(err, api.ErrConflict) != refused {
			t.Errorf("%s: %v", words, err)
		}
		change.Routes, _ = routes.Parse("/ " + words)
		if err := change.CheckKnown(sqlite.Services); err != nil {
			t.Errorf("%s is in use already: %v", words, err)
		}
	}
}
