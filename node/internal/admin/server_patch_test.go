package admin

import (
	"encoding/json"
	"errors"
	"reflect"
	"strings"
	"testing"

	"github.com/edgeproxy/edgeproxy/api"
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
		p, err := decode[api.Patch](strings.NewReader(c.body))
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

func TestPatchColumns(t *testing.T) {
	p, err := decode[api.Patch](strings.NewReader(`{"addr":"[fd00::1]:8080","healthy":false,"draining":true,"weight":3}`))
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

// A patch is rejected, or stays the same when it is encoded and decoded again.
func FuzzPatch(f *testing.F) {
	f.Add(`{"id":"sa-1","app":"a","region":"sa","addr":"10.0.0.1:80","healthy":true,"weight":1,"soft_limit":2,"hard_limit":3}`)
	f.Add(`{"ip":"::1","port":80,"deleted":false,"draining":true,"country":"BR"}`)
	f.Add(`{"weight":1e400}`)
	f.Fuzz(func(t *testing.T, body string) {
		p, err := decode[api.Patch](strings.NewReader(body))
		if err != nil {
			return
		}
		encoded, err := json.Marshal(p)
		if err != nil {
			t.Fatal(err)
		}
		decoded, err := decode[api.Patch](strings.NewReader(string(encoded)))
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
