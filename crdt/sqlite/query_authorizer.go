package sqlite

import (
	"context"
	"fmt"
	"slices"
	"strings"
)

// authorizer is SQLite's authorizer for a query
// (https://www.sqlite.org/c3ref/set_authorizer.html). It denies every action that it does
// not know, and keeps the reason.
type authorizer struct {
	modules []string // built-in virtual tables
	refusal string   // reason of the first denial
}

// Action codes, https://www.sqlite.org/c3ref/c_alter_table.html.
const (
	actPragma    = 19
	actRead      = 20
	actSelect    = 21
	actFunction  = 31
	actRecursive = 33
)

// actions maps the other action codes to names for error messages.
var actions = map[int]string{
	1: "CREATE INDEX", 2: "CREATE TABLE", 3: "CREATE TEMP INDEX", 4: "CREATE TEMP TABLE", 5: "CREATE TEMP TRIGGER", 6: "CREATE TEMP VIEW",
	7: "CREATE TRIGGER", 8: "CREATE VIEW", 9: "DELETE", 10: "DROP INDEX", 11: "DROP TABLE", 12: "DROP TEMP INDEX", 13: "DROP TEMP TABLE",
	14: "DROP TEMP TRIGGER", 15: "DROP TEMP VIEW", 16: "DROP TRIGGER", 17: "DROP VIEW", 18: "INSERT", 22: "a transaction", 23: "UPDATE",
	24: "ATTACH", 25: "DETACH", 26: "ALTER TABLE", 27: "REINDEX", 28: "ANALYZE", 29: "CREATE VIRTUAL TABLE", 30: "DROP VIRTUAL TABLE", 32: "SAVEPOINT",
}

// allow reports whether the statement may perform the action.
func (g *authorizer) allow(action int, first, second string) bool {
	reason := ""
	switch action {
	case actSelect, actRecursive:
	case actRead:
		reason = g.checkTable(strings.ToLower(first))
	case actFunction:
		if !queryFunctions[strings.ToLower(second)] {
			reason = fmt.Sprintf("the function %s is not allowed in a query", clip(second))
		}
	case actPragma:
		reason = checkPragma(strings.ToLower(first), second)
	default:
		if reason = actions[action]; reason == "" {
			reason = fmt.Sprintf("action %d", action)
		}
		reason += ": queries are read-only"
	}
	if reason != "" && g.refusal == "" {
		g.refusal = reason
	}
	return reason == ""
}

func (g *authorizer) checkTable(table string) string {
	if name, isPragma := strings.CutPrefix(table, "pragma_"); isPragma {
		return checkPragma(name, "")
	}
	if table != "json_each" && table != "json_tree" && slices.Contains(g.modules, table) {
		return fmt.Sprintf("the virtual table %s is not allowed in a query", clip(table))
	}
	return ""
}

// Read-only pragmas: those with the name of an object as argument, and those about the
// whole file.
var (
	pragmasOf  = []string{"table_info", "table_xinfo", "table_list", "index_list", "index_info", "index_xinfo", "foreign_key_list"}
	pragmasAll = []string{"table_list", "user_version", "schema_version", "application_id", "data_version", "page_count", "page_size", "freelist_count", "encoding", "journal_mode", "compile_options", "function_list", "collation_list"}
)

// checkPragma returns why a pragma is denied, or "".
func checkPragma(name, argument string) string {
	switch {
	case argument == "" && (slices.Contains(pragmasAll, name) || slices.Contains(pragmasOf, name)):
		return ""
	case argument != "" && slices.Contains(pragmasOf, name):
		return ""
	case argument != "" && slices.Contains(pragmasAll, name):
		return fmt.Sprintf("PRAGMA %s with a value: queries are read-only", clip(name))
	}
	return fmt.Sprintf("PRAGMA %s is not allowed in a query; use one of %s", clip(name), strings.Join(append(slices.Clone(pragmasOf), pragmasAll[1:]...), ", "))
}

// queryFunctions are the built-in functions that only compute. It excludes functions that
// write, load, log or talk to an extension, and json_patch, which can need a large multiple
// of the square of a value's length.
var queryFunctions = func() map[string]bool {
	all := map[string]bool{}
	for _, name := range strings.Fields(`
		-> ->> abs avg char coalesce concat concat_ws count cume_dist current_date current_time current_timestamp date datetime
		dense_rank first_value format glob group_concat hex if ifnull iif instr json json_array json_array_insert json_array_length
		json_error_position json_extract json_group_array json_group_object json_insert json_object json_pretty json_quote
		json_remove json_replace json_set json_type json_valid jsonb jsonb_array jsonb_array_insert jsonb_extract jsonb_group_array
		jsonb_group_object jsonb_insert jsonb_object jsonb_remove jsonb_replace jsonb_set julianday lag last_value lead length like
		likelihood likely lower ltrim max min nth_value ntile nullif octet_length percent_rank printf quote random randomblob rank
		replace round row_number rtrim sign sqlite_compileoption_get sqlite_compileoption_used sqlite_source_id sqlite_version
		strftime string_agg substr substring subtype sum time timediff total trim typeof unhex unicode unistr unistr_quote unixepoch
		unlikely upper zeroblob
		acos acosh asin asinh atan atan2 atanh ceil ceiling cos cosh degrees exp floor ln log log10 log2 mod pi pow power radians
		sin sinh sqrt tan tanh trunc`) {
		all[name] = true
	}
	return all
}()

// errorPosition returns a text with the position of the syntax error in the statement, which
// SQLite's message lacks, or "". The position is that of the first token with the text from
// the message at which the statement, cut off after it, fails with the same error.
func errorPosition(ctx context.Context, c *conn, statement string, failed error) string {
	_, after, ok := strings.Cut(failed.Error(), `near "`)
	if !ok {
		return ""
	}
	tokens, _ := tokenize(statement)
	for _, t := range tokens {
		if text := statement[t.start:t.end]; !strings.HasPrefix(after, text+`"`) {
			continue
		}
		st, err := c.PrepareContext(ctx, statement[:t.end])
		if err == nil {
			_ = st.Close() // only prepared, not run
			continue
		}
		if err.Error() == failed.Error() {
			return fmt.Sprintf(" (at character %d)", len([]rune(statement[:t.start]))+1)
		}
	}
	return ""
}
