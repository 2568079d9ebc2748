package main

import (
	"encoding/json"
	"fmt"
	"net/netip"
	"reflect"
	"strings"
	"testing"
	"time"
)

// jsonKeys lists the keys of a value in which nothing is empty, each with the type
// of what it holds: backends[].weight number.
func jsonKeys(t *testing.T, where string, v any) (lines []string) {
	t.Helper()
	if v == nil {
		return nil
	}
	var walk func(path string, v any)
	walk = func(path string, v any) {
		switch v := v.(type) {
		case map[string]any:
			for key, inner := range v {
				walk(strings.TrimPrefix(path+"."+key, "."), inner)
			}
		case []any:
			walk(path+"[]", v[0])
		case nil: // a value of any type
			lines = append(lines, fmt.Sprintf("%s %s any", where, path))
		default:
			lines = append(lines, fmt.Sprintf("%s %s %s", where, path, map[reflect.Kind]string{
				reflect.String: "text", reflect.Float64: "number", reflect.Bool: "bool",
			}[reflect.TypeOf(v).Kind()]))
		}
	}
	walk("", generic(t, filled(t, reflect.TypeOf(v))))
	return lines
}

// filled is the JSON of a value of this type with something in every field.
func filled(t *testing.T, of reflect.Type) string {
	t.Helper()
	v := reflect.New(of).Elem()
	fill(v)
	body, err := json.Marshal(v.Interface())
	if err != nil {
		t.Fatalf("%s: %v", of, err)
	}
	return string(body)
}

// fill puts something into every field, one element into lists and maps.
func fill(v reflect.Value) {
	if !v.CanInterface() { // an unexported field, which JSON leaves out
		return
	}
	switch v.Interface().(type) {
	case time.Time:
		v.Set(reflect.ValueOf(time.Unix(1, 0)))
		return
	case netip.Addr:
		v.Set(reflect.ValueOf(netip.IPv6Loopback()))
		return
	case netip.AddrPort:
		v.Set(reflect.ValueOf(netip.MustParseAddrPort("[::1]:1")))
		return
	case netip.Prefix:
		v.Set(reflect.ValueOf(netip.MustParsePrefix("::/0")))
		return
	case json.RawMessage:
		v.SetBytes([]byte(`"…"`))
		return
	}
	switch v.Kind() {
	case reflect.Pointer:
		v.Set(reflect.New(v.Type().Elem()))
		fill(v.Elem())
	case reflect.Slice:
		v.Set(reflect.MakeSlice(v.Type(), 1, 1))
		fill(v.Index(0))
	case reflect.Map:
		one := reflect.New(v.Type().Elem()).Elem()
		fill(one)
		v.Set(reflect.MakeMap(v.Type()))
		v.SetMapIndex(reflect.ValueOf("*").Convert(v.Type().Key()), one)
	case reflect.Struct:
		for i := range v.NumField() {
			fill(v.Field(i))
		}
	case reflect.String:
		v.SetString("x")
	case reflect.Bool:
		v.SetBool(true)
	case reflect.Float64:
		v.SetFloat(1)
	case reflect.Int, reflect.Int64:
		v.SetInt(1)
	case reflect.Uint8, reflect.Uint16, reflect.Uint32, reflect.Uint64:
		v.SetUint(1)
	}
}
