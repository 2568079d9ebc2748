package config

// shape is the form of a setting's value in the YAML file.
type shape int

const (
	scalar  shape = iota
	list          // a scalar, or a sequence of scalars
	mapping       // of scalars to scalars; has no spelling as flag or variable
)

// raw is a value before it is parsed.
type raw struct {
	text  string // a scalar as written, or a list joined by commas
	pairs []pair // of a mapping, in the order of the file
	from  origin
}

type pair struct {
	key, text string
	line      int
}

// origin is where a value was written.
type origin struct {
	name string // --flag, VARIABLE or YAML key
	file string // "" for flags and variables
	line int    // in file, from 1

	shown string // the value without secrets; only in Config.origins
}

func (o origin) String() string {
	if o.file == "" {
		return o.name
	}
	return o.name + " in " + o.file
}

// field reads and writes the value of a setting in Config.
type field interface {
	set(*Config, raw) error // leaves Config alone on error
	value(*Config) any
}

type fieldOf[T any] struct {
	pointer func(*Config) *T
	parse   func(raw) (T, error)
	check   func(T) error // nil: everything that parses is valid
}

func newField[T any](at func(*Config) *T, parse func(raw) (T, error), check func(T) error) field {
	return fieldOf[T]{at, parse, check}
}

func (f fieldOf[T]) set(c *Config, r raw) error {
	v, err := f.parse(r)
	if err == nil && f.check != nil {
		err = f.check(v)
	}
	if err != nil {
		return err
	}
	*f.pointer(c) = v
	return nil
}

func (f fieldOf[T]) value(c *Config) any { return *f.pointer(c) }
