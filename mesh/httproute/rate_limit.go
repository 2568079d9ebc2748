package httproute

import (
	"strings"
	"time"
)

// RateLimit is the rate limit of a route. A limit that differs in any field has other buckets. It inherits the bans of its route.
type RateLimit struct {
	Route    string        `json:"route"`
	Requests int           `json:"requests"`
	Period   time.Duration `json:"period"`
	Methods  string        `json:"methods,omitempty"` // that count, in upper case and separated by commas; "": all
	Ban      time.Duration `json:"ban,omitempty"`     // 0: none
}

// counts reports whether requests with a method count. It ignores case, as some apps do. GET includes HEAD.
func (l *RateLimit) Counts(method string) bool {
	for counted := range strings.SplitSeq(l.Methods, ",") {
		if counted == "" || strings.EqualFold(counted, method) || counted == "GET" && strings.EqualFold(method, "HEAD") {
			return true
		}
	}
	return false
}

// interval returns the time in which a bucket gets one request back.
func (l *RateLimit) Interval() time.Duration { return l.Period / time.Duration(l.Requests) }
