package api

import (
	"encoding/json"
	"errors"
	"reflect"
	"strings"
	"testing"

	"github.com/edgeproxy/edgeproxy/mesh"
)

func TestInvalidPatch(t *testing.T) {
	for _, c := range []struct{ body, field, text string }{
		{`{"wieght":5}`, "wieght", "unknown field"},
		{`{"weight":"5"}`, "weight", "is a JSON string, want a whole number"},
		{`{"weight":1.5}`, "weight", "is a JSON number 1.5, want a whole number"},
		{`{"healthy":1}`, "healthy", "is a JSON number, want true or false"},
		{`{"app":["a"]}`, "app", "is a JSON array, want a string"},
		{`{"addr":"10.0.0.1"}`, "addr", "ip:port"},
		{`{"addr":"host:http"}`, "addr", "ip:port"},
		{`{"addr":"10.0.0.1:80","port":80}`, "addr", "not both"},
		{`{}{}`, "", "more than one"},
		{`[]`, "", "request body is a JSON array, want an object"},
		{`"a"`, "", "request body is a JSON string, want an object"},
		{``, "", "request body is empty, want a JSON object"},
		{`{"id":`, "", "JSON object"},
	} {
		p, err := decode[Patch](strings.NewReader(c.body))
		if err == nil {
			_, _, err = p.Columns()
		}
		field := ""
		if fe, ok := errors.AsType[*mesh.FieldError](err); ok {
			field = fe.Field
		}
		if err == nil || field != c.field || !strings.Contains(err.Error(), c.text) {
			t.Errorf("%s: field %q, %v; want field %q and %q", c.body, field, err, c.field, c.text)
		}
	}
}

// An error about the address names the field that the request has, not the column of the database.
func TestWithRequestField(t *testing.T) {
	addr, ip, port := new("0.0.0.0:80"), new("0.0.0.0"), new(int64(70000))
	for _, c := range []struct {
		set         Patch
		column      string
		isNew       bool
		wantField   string
		wantMissing bool
	}{
		{Patch{}, "wg_ip", true, "addr", true},
		{Patch{Port: port}, "wg_ip", true, "ip", true},
		{Patch{Port: port}, "ip", true, "ip", false}, // the address in the existing row is not allowed
		{Patch{}, "ip", true, "ip", false},
		{Patch{Port: port}, "wg_ip", false, "ip", false}, // the address in the existing row is invalid
		{Patch{IP: ip}, "wg_ip", true, "ip", false},
		{Patch{IP: ip}, "port", true, "port", false},
		{Patch{Addr: addr}, "wg_ip", true, "addr", false},
		{Patch{Addr: addr}, "port", false, "addr", false},
		{Patch{Addr: addr}, "weight", true, "weight", false},
	} {
		fe, ok := errors.AsType[*mesh.FieldError](c.set.withRequestField(&mesh.FieldError{Field: c.column, Message: "why"}, c.isNew))
		if !ok || fe.Field != c.wantField || strings.HasPrefix(fe.Message, "is missing") != c.wantMissing {
			t.Errorf("%+v: %v; want field %s, missing %v", c, fe, c.wantField, c.wantMissing)
		}
	}
	if err := (Patch{}).withRequestField(ErrExists, true); err != ErrExists {
		t.Errorf("another error became %v", err)
	}
}

func TestPatchColumns(t *testing.T) {
	p, err := decode[Patch](strings.NewReader(`{"addr":"[fd00::1]:8080","healthy":false,"draining":true,"weight":3}`))
	if err != nil {
		t.Fatal(err)
	}
	backend, options, err := p.Columns()
	if err != nil {
		t.Fatal(err)
	}
	if want := map[string]any{"wg_ip": "fd00::1", "port": int64(8080), "healthy": int64(0), "weight": int64(3)}; !reflect.DeepEqual(backend, want) {
		t.Errorf("backends: %v, want %v", backend, want)
	}
	if want := map[string]any{"draining": int64(1)}; !reflect.DeepEqual(options, want) {
		t.Errorf("backend_options: %v, want %v", options, want)
	}
}

// After a patch that can stop a serving backend, the API looks for lost backends to warn about.
func TestCanStopServing(t *testing.T) {
	for body, want := range map[string]bool{
		`{"draining":true}`: true, `{"health_check":"tcp"}`: true, `{"pop":"us-1"}`: true, `{"pop":""}`: true,
		`{}`: false, `{"weight":5}`: false, `{"country":"BR"}`: false,
	} {
		p, err := decode[Patch](strings.NewReader(body))
		if got := p.canStopServing(); err != nil || got != want {
			t.Errorf("%s: %v, %v; want %v", body, got, err, want)
		}
	}
}

// A patch is rejected, or stays the same when it is encoded and decoded again.
func FuzzPatch(f *testing.F) {
	f.Add(`{"id":"sa-1","app":"a","region":"sa","addr":"10.0.0.1:80","healthy":true,"weight":1,"soft_limit":2,"hard_limit":3}`)
	f.Add(`{"ip":"::1","port":80,"deleted":false,"draining":true,"country":"BR"}`)
	f.Add(`{"weight":1e400}`)
	f.Fuzz(func(t *testing.T, body string) {
		p, err := decode[Patch](strings.NewReader(body))
		if err != nil {
			return
		}
		encoded, err := json.Marshal(p)
		if err != nil {
			t.Fatal(err)
		}
		decoded, err := decode[Patch](strings.NewReader(string(encoded)))
		if err != nil || !reflect.DeepEqual(p, decoded) {
			t.Fatalf("%s became %s: %v", body, encoded, err)
		}
		b1, o1, err1 := p.Columns()
		b2, o2, err2 := decoded.Columns()
		if !reflect.DeepEqual(b1, b2) || !reflect.DeepEqual(o1, o2) || (err1 == nil) != (err2 == nil) {
			t.Fatalf("columns differ: %v %v, %v %v", b1, b2, err1, err2)
		}
	})
}
