package main

import (
	"github.com/edgeproxy/edgeproxy/internal/text/duration"
	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

// allowDays makes flags of cmd and its subcommands accept days, as in --for 90d: those for a duration, and those
// for a whole number of seconds or milliseconds.
func allowDays(cmd *cobra.Command) {
	cmd.Flags().VisitAll(func(f *pflag.Flag) {
		if unit := unitOf(f); f.Value.Type() == "duration" || unit != "" {
			if o, ok := f.Value.(*option); ok {
				o.Value = daysValue{o.Value, unit}
			} else {
				f.Value = daysValue{f.Value, unit}
			}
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

// unitOf returns "s" or "ms" for a flag that is a whole number of that unit, and otherwise "".
func unitOf(f *pflag.Flag) string {
	if name, _ := pflag.UnquoteUsage(f); f.Value.Type() == "int64" {
		return map[string]string{"seconds": "s", "milliseconds": "ms"}[name]
	}
	return ""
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
