package schema

import (
	"reflect"
	"strings"
)

// Given returns the fields of a struct of the API that are not zero, by JSON key. For a pointer it returns the
// value that it points to.
func Given(from any) map[string]any {
	values := map[string]any{}
	for field, v := range reflect.ValueOf(from).Fields() {
		if !v.IsZero() {
			values[jsonKey(field)] = reflect.Indirect(v).Interface()
		}
	}
	return values
}

// Fill sets the fields of the struct that into points to. values are by JSON key; nil values and keys without a
// field are ignored.
func Fill(into any, values map[string]any) {
	for field, v := range reflect.ValueOf(into).Elem().Fields() {
		value := values[jsonKey(field)]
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
	values := map[string]any{}
	for _, c := range columns {
		if c.Field.Show != nil {
			values[c.Key()] = c.Field.Show(from)
		}
	}
	Fill(into, values)
}

func jsonKey(field reflect.StructField) string {
	key, _, _ := strings.Cut(field.Tag.Get("json"), ",")
	return key
}
