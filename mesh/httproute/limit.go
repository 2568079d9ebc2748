package httproute

import (
	"fmt"
	"regexp"
	"strconv"
	"strings"
	"time"
)

const (
	maxRequests = 1_000_000
	maxPeriod   = time.Hour
	maxBan      = 24 * time.Hour
)

// Limit returns the rate limit of the route, or false if it has none.
func (r Route) Limit() (RateLimit, bool) {
	requests, period := rateOf(r.Value("rate_limit"))
	if requests == 0 {
		return RateLimit{}, false
	}
	return RateLimit{Route: r.Pattern.String(), Requests: requests, Period: period,
		Methods: strings.Join(r.Settings["methods"], ","), Ban: timeOf(r.Value("ban"))}, true
}

func rate(l RateLimit) float64 { return float64(l.Requests) / l.Period.Seconds() }

// parseRate reads a rate such as 10/1m, 10/min or nginx's 10r/m.
func parseRate(text string) (string, error) {
	requests, period := rateOf(text)
	if requests < 1 || requests > maxRequests || period < time.Second || period > maxPeriod {
		return "", fmt.Errorf("%.32q is not a rate such as 10/1m or 100/1s, of 1 to 1,000,000 requests in 1s to 1h, in whole seconds; off means no limit", text)
	}
	return strconv.Itoa(requests) + "/" + timeText(period), nil
}

// rateOf returns the parts of a rate, each 0 if it is invalid.
func rateOf(text string) (requests int, period time.Duration) {
	count, per, _ := strings.Cut(text, "/")
	requests, _ = strconv.Atoi(strings.TrimRight(count, "r ")) // 0 if it is no number
	return requests, timeOf(per)
}

func parseBan(text string) (string, error) {
	if ban := timeOf(text); ban >= time.Second && ban <= maxBan {
		return timeText(ban), nil
	}
	return "", fmt.Errorf(`%.32q is not a time of 1s to 24h, such as 15m; '' removes the ban, and "edgeproxy client deny" lasts longer`, text)
}

var timePattern = regexp.MustCompile(`^([0-9]{0,6}) ?(s|sec|seconds?|m|min|minutes?|h|hours?|d|days?)$`)

// timeOf returns a time such as 15m, 1h30m or "minute", or 0 if it is invalid or not in whole seconds.
func timeOf(text string) time.Duration {
	text = strings.ToLower(strings.TrimSpace(text))
	found := timePattern.FindStringSubmatch(text)
	if found == nil {
		if d, err := time.ParseDuration(text); err == nil && d%time.Second == 0 {
			return d
		}
		return 0
	}
	n, err := strconv.Atoi(found[1])
	if err != nil { // there is only a unit
		n = 1
	}
	return time.Duration(min(n, 100_000)) * map[byte]time.Duration{'s': time.Second, 'm': time.Minute, 'h': time.Hour, 'd': 24 * time.Hour}[found[2][0]]
}

// timeText returns a time in the largest unit that fits.
func timeText(d time.Duration) string {
	switch {
	case d%time.Hour == 0:
		return fmt.Sprintf("%dh", d/time.Hour)
	case d%time.Minute == 0:
		return fmt.Sprintf("%dm", d/time.Minute)
	}
	return fmt.Sprintf("%ds", d/time.Second)
}

var methodPattern = regexp.MustCompile(`^(?i)(GET|HEAD|POST|PUT|PATCH|DELETE|OPTIONS|QUERY|PROPFIND|PROPPATCH|MKCOL|COPY|MOVE|LOCK|UNLOCK|REPORT|SEARCH)$`)

// parseMethod accepts only known methods, because a limit with a misspelt one would count nothing.
func parseMethod(text string) (string, error) {
	if !methodPattern.MatchString(text) {
		return "", fmt.Errorf("%.32q is not a method of HTTP or WebDAV, such as POST; '' makes all methods count", text)
	}
	return strings.ToUpper(text), nil
}
