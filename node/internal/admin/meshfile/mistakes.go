package meshfile

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/edgeproxy/edgeproxy/mesh"
)

// position is a line of a file.
type position struct {
	file string // "" if there is only one
	line int    // 0: the whole file
}

// from names the position in a mistake at another one.
func (p position) from(other position) string {
	if p.file != other.file {
		return fmt.Sprintf("line %d of %s", p.line, p.file)
	}
	return fmt.Sprint("line ", p.line)
}

type mistake struct {
	position
	text string
}

const (
	maxMistakes = 50   // that an error lists
	maxCounted  = 1000 // mistakes after which the rest of a file is not read
)

// label names an entry in a mistake.
func (s *section) label(e *entry) string {
	return strings.TrimSpace(s.table.Name + " " + mesh.Shorten(e.name, 64))
}

// addMistake adds a mistake of the file that is being read.
func (f *File) addMistake(line int, format string, args ...any) {
	f.addMistakeAt(position{f.name, line}, format, args...)
}

func (f *File) addMistakeAt(at position, format string, args ...any) {
	if len(f.mistakes) > maxMistakes { // only the number counts
		f.mistakes = append(f.mistakes, mistake{})
		return
	}
	f.mistakes = append(f.mistakes, mistake{at, fmt.Sprintf(format, args...)})
}

// addError adds the mistakes of an entry, each at the line of its key. err may be nil.
func (f *File) addError(s *section, e *entry, err error) {
	all, ok := errors.AsType[mesh.FieldErrors](err)
	if one, isField := errors.AsType[*mesh.FieldError](err); !ok && isField {
		all = mesh.FieldErrors{one}
	} else if !ok && err != nil {
		f.addMistakeAt(e.position, "%s: %v", s.label(e), err)
	}
	for _, fe := range all {
		key, name := fe.Field, fe.Field
		if c := s.setting(key); c != nil {
			key, name = c.Key(), cmp.Or(e.written[c.Key()], c.flagKey())
		}
		f.addMistakeAt(position{e.file, cmp.Or(e.lines[key], e.line)}, "%s: %s: %s", s.label(e), name, fe.Message)
	}
}

// err returns a *mesh.FieldError with a line for each mistake, or nil if there is none.
func (f *File) err() error {
	if len(f.mistakes) == 0 {
		return nil
	}
	listed := f.mistakes[:min(len(f.mistakes), maxMistakes)]
	slices.SortStableFunc(listed, func(a, b mistake) int { return cmp.Or(cmp.Compare(a.file, b.file), a.line-b.line) })
	var lines []string
	for _, m := range listed {
		text := strings.TrimPrefix(fmt.Sprintf("line %d: %s", m.line, m.text), "line 0: ")
		lines = append(lines, strings.TrimPrefix(m.file+": "+text, ": "))
	}
	if more := len(f.mistakes) - len(listed); len(f.mistakes) >= maxCounted {
		lines = append(lines, fmt.Sprintf("has at least %d more errors", more))
	} else if more > 0 {
		lines = append(lines, fmt.Sprintf("has %d more errors", more))
	}
	return &mesh.FieldError{Field: "file", Message: strings.Join(lines, "\n")}
}
