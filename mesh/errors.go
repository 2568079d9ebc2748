package mesh

import (
	"fmt"
	"slices"
	"unicode/utf8"

	"github.com/edgeproxy/edgeproxy/internal/human"
)

// FieldError is the error of one column of a row.
type FieldError struct {
	Field   string // name of the column
	Message string // what is wrong and what is allowed
}

func (e *FieldError) Error() string { return e.Field + ": " + e.Message }

// FieldErrors are the errors of a row with several invalid columns, about in the order of the
// columns. It is never empty. errors.As finds the first one.
type FieldErrors []*FieldError

func (e FieldErrors) Error() string {
	return fmt.Sprintf("%v (%s)", e[0], human.More(len(e)-1, ""))
}

// Unwrap returns the errors for errors.Is and errors.As.
func (e FieldErrors) Unwrap() []error {
	list := make([]error, len(e))
	for i := range e {
		list[i] = e[i]
	}
	return list
}

func fieldErrorf(field, format string, args ...any) *FieldError {
	return &FieldError{Field: field, Message: fmt.Sprintf(format, args...)}
}

// add records an error of a column, unless the column already has one.
func (e *FieldErrors) add(field, format string, args ...any) {
	if !e.has(field) {
		*e = append(*e, fieldErrorf(field, format, args...))
	}
}

// has reports whether one of these columns has an error.
func (e FieldErrors) has(fields ...string) bool {
	return slices.ContainsFunc(e, func(e *FieldError) bool { return slices.Contains(fields, e.Field) })
}

// err returns nil if all columns are valid, a *FieldError if one is not, and FieldErrors if several
// are not.
func (e FieldErrors) err() error {
	switch len(e) {
	case 0:
		return nil
	case 1:
		return e[0]
	}
	return e
}

// clip shortens s to about 64 bytes for an error message.
func clip(s string) string { return clipTo(s, 64) }

// Shorten returns s, cut to maxBytes bytes if it is longer. The last of these bytes are then an
// ellipsis, so a shortened text is not shortened again.
func Shorten(s string, maxBytes int) string {
	if len(s) <= maxBytes {
		return s
	}
	return clipTo(s, maxBytes-len("…"))
}

// clipTo returns s if it has at most maxBytes bytes. Otherwise it cuts s there, or before the
// character that the cut would split, and appends an ellipsis.
func clipTo(s string, maxBytes int) string {
	if len(s) <= maxBytes {
		return s
	}
	cut := maxBytes
	for cut > maxBytes-utf8.UTFMax && !utf8.RuneStart(s[cut]) {
		cut--
	}
	return s[:cut] + "…"
}
