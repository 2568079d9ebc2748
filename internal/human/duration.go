package human

import (
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/xhit/go-str2duration/v2"
)

// ParseDuration is like time.ParseDuration, but also knows days of 24 hours, as in "90d", and weeks, as in "2w".
func ParseDuration(text string) (time.Duration, error) {
	d, err := str2duration.ParseDuration(text)
	if err != nil {
		return 0, fmt.Errorf("invalid duration %q: use a number with a unit, such as 90s, 15m or 1d12h", text)
	}
	return d, nil
}

// ParseDays is like ParseDuration, but returns false unless text has days or weeks, and is not negative.
func ParseDays(text string) (time.Duration, bool) {
	d, err := ParseDuration(text)
	return d, err == nil && d >= 0 && strings.ContainsAny(text, "dw")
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
