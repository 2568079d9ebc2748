package schema

import "strings"

// restrictPrefix begins the name of each option that restricts access.
const restrictPrefix = "restrict_"

// Fence is an option of services in stored rows of 0.9 to 1.1. It has no effect, and must not close the app as an unknown
// restriction.
const Fence = "restrict_send_expect"

// Restricts reports whether the option of this name restricts access. A POP that cannot use such an option
// must not go on as if it were absent. The name may be one that this version does not know.
func Restricts(option string) bool {
	return strings.HasPrefix(strings.ToLower(strings.TrimSpace(option)), restrictPrefix)
}

// OptionID returns the id of an option's row, such as services/web/restrict_private.
func OptionID(table, key, option string) string { return table + "/" + key + "/" + option }

// CutOptionID is the reverse of OptionID. The key may contain slashes. All results are "" if id has another form.
func CutOptionID(id string) (table, key, option string) {
	first, last := strings.Index(id, "/"), strings.LastIndex(id, "/")
	if last <= first+1 {
		return "", "", ""
	}
	return id[:first], id[first+1 : last], id[last+1:]
}
