package schema

import (
	"reflect"
	"strings"
	"sync"
)

// Given returns the fields of a struct of the API that are not zero, by JSON key. For a pointer it returns the
// value that it points to.
func Given(from any) map[string]any {
	values, fields := map[string]any{}, reflect.ValueOf(from)
	for i, key := range jsonKeys(fields.Type()) {
		if v := fields.Field(i); !v.IsZero() {
			values[key] = reflect.Indirect(v).Interface()
		}
	}
	return values
}

// Fill sets the fields of the struct that into points to. values are by JSON key; nil values and keys without a
// field are ignored.
func Fill(into any, values map[string]any) {
	fields := reflect.ValueOf(into).Elem()
	for i, key := range jsonKeys(fields.Type()) {
		v, value := fields.Field(i), values[key]
		if value == nil {
			continue
		}
		if v.Kind() == reflect.Pointer {
			v.Set(reflect.New(v.Type().Elem()))
			v = v.Elem()
		}
		v.Set(reflect.ValueOf(value).Convert(v.Type()))
	}
}

// Show copies the fields that columns fill from a struct of package mesh to a struct of the API. Both are pointers.
func Show(into, from any, columns []Column) {
	values := make(map[string]any, len(columns))
	for i := range columns {
		if c := &columns[i]; c.Field.Show != nil {
			values[c.Key()] = c.Field.Show(from)
		}
	}
	Fill(into, values)
}

var keysByType sync.Map

// jsonKeys returns the JSON key of each field of a struct.
func jsonKeys(t reflect.Type) []string {
	if keys, ok := keysByType.Load(t); ok {
		return keys.([]string)
	}
	var keys []string
	for field := range t.Fields() {
		key, _, _ := strings.Cut(field.Tag.Get("json"), ",")
		keys = append(keys, key)
	}
	keysByType.Store(t, keys)
	return keys
}
