package human

import (
	"fmt"
	"math"
	"regexp"
	"strconv"
	"time"
)

var withDays = regexp.MustCompile(`^([0-9.]+)d([0-9.].*)?$`)

// ParseDuration is like time.ParseDuration, but the text can begin with a number of days, as in "90d". A day has 24 hours.
func ParseDuration(text string) (time.Duration, error) {
	parts := withDays.FindStringSubmatch(text)
	if parts == nil {
		return time.ParseDuration(text)
	}
	hours, daysErr := time.ParseDuration(parts[1] + "h")
	rest, restErr := time.ParseDuration("0s" + parts[2])
	if daysErr != nil || restErr != nil || hours > (math.MaxInt64-rest)/24 {
		return 0, fmt.Errorf("invalid duration %q: use a number with a unit, such as 90s, 15m or 1d12h", text)
	}
	return 24*hours + rest, nil
}

// ParseDays is like ParseDuration, but returns false unless text is a duration with days.
func ParseDays(text string) (time.Duration, bool) {
	d, err := ParseDuration(text)
	return d, err == nil && withDays.MatchString(text)
}

// DurationFromUnits is the reverse of DurationInUnits. It uses the largest unit that leaves a whole number, up to hours.
func DurationFromUnits(n int64, unit string) string {
	for _, step := range []struct {
		from, to string
		factor   int64
	}{{"ms", "s", 1000}, {"s", "m", 60}, {"m", "h", 60}} {
		if unit == step.from && n%step.factor == 0 {
			n, unit = n/step.factor, step.to
		}
	}
	return fmt.Sprint(n, unit)
}

// DurationInUnits returns a duration as a number of seconds if unit is "s", or of milliseconds if it is "ms". The number may
// have a fraction. It returns false for other units, and if text is no duration.
func DurationInUnits(text, unit string) (number string, ok bool) {
	size := map[string]time.Duration{"s": time.Second, "ms": time.Millisecond}[unit]
	d, err := ParseDuration(text)
	if err != nil || size == 0 {
		return "", false
	}
	return strconv.FormatFloat(float64(d)/float64(size), 'f', -1, 64), true
}
