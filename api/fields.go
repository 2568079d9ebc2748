package api

import (
	"bytes"
	"cmp"
	"encoding/json"
	"net/http"
	"reflect"
	"slices"
	"strings"

	"github.com/edgeproxy/edgeproxy/internal/human"
)

// listFields are the fields of patches that have text with commas. A request can also give them as arrays.
var listFields = []string{"listen", "sni", "add_sni", "remove_sni", "alpn", "maintenance_except", "end_connections", "unset"}

// decodePatch is like decode, and also accepts lists as arrays, as responses have them.
func decodePatch[P any](w http.ResponseWriter, r *http.Request) (patch P, err error) {
	body, err := readBody(w, r, maxBody)
	if err != nil {
		return patch, err
	}
	var fields map[string]json.RawMessage
	if json.Unmarshal(body, &fields) != nil {
		return decode[P](bytes.NewReader(body)) // describes the mistake
	}
	for _, name := range listFields {
		var list []string
		if json.Unmarshal(fields[name], &list) == nil && list != nil {
			fields[name], _ = json.Marshal(strings.Join(list, ","))
		}
	}
	body, _ = json.Marshal(fields) // all values are valid JSON
	return decode[P](bytes.NewReader(body))
}

// jsonKeys returns the JSON keys of the struct T.
func jsonKeys[T any]() (keys []string) {
	for _, field := range reflect.VisibleFields(reflect.TypeFor[T]()) {
		if key, _, _ := strings.Cut(field.Tag.Get("json"), ","); key != "" && key != "-" {
			keys = append(keys, key)
		}
	}
	return keys
}

// suggestField returns a question with the keys of T that have the words of name, or else with the nearest key.
// It returns "" if no key is similar.
func suggestField[T any](name string) string {
	words := "_" + strings.ReplaceAll(strings.ToLower(name), "-", "_") + "_"
	longer := slices.DeleteFunc(jsonKeys[T](), func(key string) bool { return !strings.Contains("_"+key+"_", words) })
	return human.DidYouMean(cmp.Or(strings.Join(longer, " or "), human.Nearest(name, slices.Values(jsonKeys[T]()))))
}
