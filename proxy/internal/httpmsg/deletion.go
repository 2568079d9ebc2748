package httpmsg

import (
	"cmp"
	"net/http"
	"strconv"
	"strings"
	"time"
	"unicode"
)

// isDeletion reports whether the attributes of a Set-Cookie end its cookie (RFC 6265, 5.3). Some apps give it a value
// such as "deleted" then. h is the header of the response. http.ParseSetCookie refuses many values and dates that browsers take.
func isDeletion(attributes string, h http.Header) bool {
	if maxAge, err := strconv.ParseInt(attribute(attributes, "Max-Age"), 10, 64); err == nil {
		return maxAge <= 0
	}
	expires, isValid := parseCookieDate(attribute(attributes, "Expires"))
	return isValid && !expires.After(sendersTime(h))
}

// attribute returns the value of the last attribute with this name, or "".
func attribute(attributes, name string) (value string) {
	for pair := range strings.SplitSeq(attributes, ";") {
		if own, text, _ := strings.Cut(pair, "="); strings.EqualFold(strings.TrimSpace(own), name) {
			value = strings.TrimSpace(text)
		}
	}
	return value
}

// parseCookieDate reads a date as browsers do (RFC 6265, 5.1.1): its parts can have any order and punctuation, and its zone is GMT.
func parseCookieDate(text string) (_ time.Time, isValid bool) {
	var clock, day, month, year string
	isDelimiter := func(r rune) bool { return r != ':' && !unicode.IsLetter(r) && !unicode.IsDigit(r) }
	for part := range strings.FieldsFuncSeq(text, isDelimiter) {
		switch isNumber := unicode.IsDigit(rune(part[0])); {
		case strings.Contains(part, ":"):
			clock = cmp.Or(clock, part)
		case isNumber && day == "" && len(part) <= 2:
			day = part
		case isNumber:
			year = cmp.Or(year, part)
		case month == "" && isMonth(part):
			month = part[:3]
		}
	}
	layout := "2 Jan 2006 15:4:5"
	if len(year) == 2 {
		layout = "2 Jan 06 15:4:5"
	}
	date, err := time.Parse(layout, day+" "+month+" "+year+" "+clock)
	return date, err == nil
}

// isMonth reports whether a word begins as the English name of a month does.
func isMonth(word string) bool {
	for month := time.January; month <= time.December && len(word) >= 3; month++ {
		if strings.EqualFold(word[:3], month.String()[:3]) {
			return true
		}
	}
	return false
}

// sendersTime returns the Date of a response, or else the present. The app's clock may differ from that of the POP.
func sendersTime(h http.Header) time.Time {
	if date, err := time.Parse(http.TimeFormat, first(h["Date"])); err == nil {
		return date
	}
	return time.Now()
}
