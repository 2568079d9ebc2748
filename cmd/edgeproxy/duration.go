package main

import (
	"strconv"

	"github.com/edgeproxy/edgeproxy/internal/duration"
	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

// allowDays makes flags of cmd and its subcommands accept days, as in --for 90d: those for a duration, and those
// for a whole number of seconds.
func allowDays(cmd *cobra.Command) {
	cmd.Flags().VisitAll(func(f *pflag.Flag) {
		if unit, _ := pflag.UnquoteUsage(f); f.Value.Type() == "duration" || f.Value.Type() == "int64" && unit == "seconds" {
			f.Value = daysValue{f.Value}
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

// daysValue is a flag that also accepts days. One for a number of seconds accepts every duration.
type daysValue struct{ pflag.Value }

func (v daysValue) Set(text string) error {
	if d, ok := duration.ParseDays(text); ok && v.Type() == "duration" {
		text = d.String()
	} else if d, err := duration.Parse(text); err == nil && v.Type() != "duration" {
		text = strconv.FormatFloat(d.Seconds(), 'f', -1, 64)
	}
	return v.Value.Set(text)
}
