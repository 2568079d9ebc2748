package main

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/edgeproxy/edgeproxy/internal/schema"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/spf13/pflag"
)

// addTableFlags adds the flags that the declaration of a table names. patch sets the fields of a patch of the API
// whose flags are on the command line.
func addTableFlags(fs *pflag.FlagSet, table string) (patch func(into any)) {
	values := map[string]func() any{} // by flag
	columns := mesh.Tables.Settings(table)
	for _, c := range columns {
		help := c.Description()
		if c.New != nil { // the flag has a default of its own
			help = c.Help
		}
		switch number, _ := c.New.(int64); {
		case c.Flag == "":
		case c.Field.Kind == schema.Bool:
			values[c.Flag] = valueOf(fs.Bool(c.Flag, false, c.Help+"; --"+c.Flag+"=false turns this off"))
		case c.Field.Kind == schema.Integer:
			values[c.Flag] = valueOf(fs.Int64(c.Flag, number, help))
		default:
			values[c.Flag] = valueOf(fs.String(c.Flag, "", help))
		}
	}
	force := fs.Bool("force", false, "set an option even if a POP of the mesh is too old to support it")
	return func(into any) {
		given := map[string]any{"force": *force}
		for _, c := range columns {
			if fs.Changed(c.Flag) {
				given[c.Key()] = values[c.Flag]()
			}
		}
		schema.Fill(into, given)
	}
}

func valueOf[T any](flag *T) func() any { return func() any { return *flag } }

// flagOf returns the flag or argument that sets a field of the API.
func flagOf(field string) string {
	for _, c := range slices.Concat(mesh.Tables.Settings("backends"), mesh.Tables.Settings("services")) {
		if c.Key() == field && c.Flag != "" {
			return "--" + c.Flag
		}
	}
	special := map[string]string{"id": "ID", "wg_ip": "--addr", "port": "--addr", "ip": "--addr", "healthy": "--disabled"}
	return cmp.Or(special[field], "--"+strings.ReplaceAll(field, "_", "-"))
}

// withFlagName returns an error of a field as a usage error that names the flag instead. It returns other
// errors as they are.
func withFlagName(err error) error {
	fe, ok := errors.AsType[*mesh.FieldError](err)
	if !ok {
		return err
	}
	return usagef("%s: %s", flagOf(fe.Field), fe.Message)
}

// listOptions returns the columns that are set in view, a struct of the API, as in "alpn=h2 idle_timeout=60s".
func listOptions(view any, columns []schema.Column) []string {
	var words []string
	values := schema.Given(view)
	for _, c := range columns {
		value, isSet := values[c.Key()]
		if list, ok := value.([]string); ok {
			value = strings.Join(list, ",")
		}
		name := strings.TrimSuffix(strings.TrimSuffix(c.Key(), "_ms"), "_secs")
		switch {
		case !isSet || value == "" || value == c.Default:
		case value == true:
			words = append(words, name)
		default:
			words = append(words, fmt.Sprint(name, "=", value)+c.Field.Unit)
		}
	}
	return words
}
