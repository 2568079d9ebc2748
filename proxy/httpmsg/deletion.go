package httpmsg

import (
	"net/http"
	"time"
)

// isDeletion reports whether the attributes of a Set-Cookie end its cookie (RFC 6265, 5.3). Some apps give it a value
// such as "deleted" then. h is the header of the response.
func isDeletion(attributes string, h http.Header) bool {
	cookie, err := http.ParseSetCookie("x=x;" + attributes) // it refuses many values that browsers take
	if err != nil {
		return false
	}
	if cookie.MaxAge != 0 {
		return cookie.MaxAge < 0
	}
	return !cookie.Expires.IsZero() && !cookie.Expires.After(sendersTime(h))
}

// sendersTime returns the Date of a response, or else the present. The app's clock may differ from that of the POP.
func sendersTime(h http.Header) time.Time {
	if date, err := time.Parse(http.TimeFormat, first(h["Date"])); err == nil {
		return date
	}
	return time.Now()
}
