package mesh

import (
	"strings"
	"testing"
)

func TestParseShares(t *testing.T) {
	for text, want := range map[string]string{
		"":                     "",
		"next":                 "next",
		" web = 95 % , next=5": "web=95,next=5",
		"web=99.93,next=0.07":  "web=99.93,next=0.07",
		"web=100,next=0":       "web=100,next=0",
		"a=b=100":              "a=b=100",
	} {
		if got, err := parseShares(text); err != nil || got.String() != want {
			t.Errorf("%q: got %q, %v", text, got, err)
		}
	}
	for text, want := range map[string]string{
		"web=95,next=4":             "add up to 99,",
		"web,next":                  "use APP=PERCENT",
		"web=105,next=-5":           "use APP=PERCENT",
		"web=NaN":                   "use APP=PERCENT",
		"=100":                      "use APP=PERCENT",
		"web=99.999,next=0.001":     "two decimals",
		"web=50,web=50":             "twice",
		"a=20,b=20,c=20,d=20,e=20":  "at most 4",
		strings.Repeat("long", 100): "at most 255",
	} {
		if _, err := parseShares(text); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%.40q: got %v, want %q", text, err, want)
		}
	}
}
