package main

import (
	"cmp"
	"fmt"
	"strings"
	"time"

	"github.com/edgeproxy/edgeproxy/internal/schema"
	"github.com/edgeproxy/edgeproxy/internal/text/duration"
	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

// oldTimeFlags has the hidden spellings of times. They also take a number without a unit.
var oldTimeFlags = map[string]string{
	"connect-timeout": "connect-timeout-ms", "idle-timeout": "idle-timeout-secs", "keep-alive": "keep-alive-ms",
}

// timeHelp turns the help of a column, which stores a number, into that of its flag.
var timeHelp = strings.NewReplacer("timeout in `milliseconds`", "`time` limit", "`milliseconds`", "`time`", "`seconds`", "`time`")

// addTimeFlag adds the flag of a column that stores seconds or milliseconds, and returns that number.
func addTimeFlag(fs *pflag.FlagSet, c schema.Column) *int64 {
	if d, err := time.ParseDuration(c.Default + c.Field.Unit); err == nil {
		c.Default = d.String()
	}
	if c.Flag == "idle-timeout" {
		c.Help += "; 0 means the default, and does not turn the limit off"
	}
	name, help := cmp.Or(oldTimeFlags[c.Flag], c.Flag), timeHelp.Replace(c.Description())
	number, f := fs.Int64(name, 0, help), fs.Lookup(name)
	value := daysValue{f.Value, c.Field.Unit}
	f.Value, f.Hidden = value, name != c.Flag
	makeOption(fs, name, fmt.Sprint(c.Field.Unset))
	if f.Hidden {
		fs.Var(&unitValue{daysValue: value}, c.Flag, help)
		makeOption(fs, c.Flag, "0")
	}
	return number
}

// unitValue is a daysValue that needs a unit, because 5 could mean seconds or milliseconds.
type unitValue struct {
	daysValue
	given time.Duration
}

func (v *unitValue) String() string { return v.given.String() }

func (v *unitValue) Set(text string) (err error) {
	if v.given, err = duration.Parse(text); err != nil {
		return err
	}
	return v.daysValue.Set(v.given.Truncate(time.Millisecond).String())
}

// allowDays makes the durations of cmd and its subcommands accept days, as in --for 90d.
func allowDays(cmd *cobra.Command) {
	cmd.Flags().VisitAll(func(f *pflag.Flag) {
		if f.Value.Type() == "duration" {
			f.Value = daysValue{Value: f.Value}
		}
	})
	for _, sub := range cmd.Commands() {
		allowDays(sub)
	}
}

// hideZeroDurations keeps "(default 0s)" out of the help of cmd. Package pflag does that only for its own types.
func hideZeroDurations(cmd *cobra.Command) {
	cmd.Flags().VisitAll(func(f *pflag.Flag) {
		if f.DefValue == "0s" {
			f.DefValue = "0"
		}
	})
}

// daysValue is a flag that also accepts days. One for a number of a unit accepts every duration.
type daysValue struct {
	pflag.Value
	unit string
}

func (v daysValue) Set(text string) error {
	if number, ok := duration.InUnits(text, v.unit); ok {
		text = number
	} else if d, ok := duration.ParseDays(text); ok {
		text = d.String()
	}
	return v.Value.Set(text)
}

// Type returns the unit, if the flag has one.
func (v daysValue) Type() string { return cmp.Or(v.unit, v.Value.Type()) }
