package setup

import (
	"reflect"
	"strings"
	"testing"

	"pgregory.net/rapid"
)

const aKey = "Mh9mUQ2yc0pQxJ3v2b0ZbN8C1cT1H4R6s9wYk5u0aVg="

func TestTokenSurvivesPasting(t *testing.T) {
	want := Token{Key: aKey, Seeds: []Seed{{"203.0.113.10", 7946, 7947}}}
	text, err := want.Encode()
	if err != nil {
		t.Fatal(err)
	}
	half := len(text) / 2
	for name, pasted := range map[string]string{
		"as it is":             text,
		"two lines":            text[:half] + "\r\n  " + text[half:],
		"quotes":               `"` + text + `"`,
		"no-break space":       text + "\u00a0",
		"the whole command":    "$ edgeproxy join " + text,
		"byte order mark":      "\ufeff" + text,
		"lower-case prefix":    strings.Replace(text, "EPX1", "epx1", 1),
		"a full stop after it": text + ".",
	} {
		if got, err := ParseToken(pasted); err != nil || !reflect.DeepEqual(got, want) {
			t.Errorf("%s: %+v, %v", name, got, err)
		}
	}
	for name, c := range map[string]struct{ pasted, says string }{
		"nothing":            {"", "begins with EPX1-"},
		"another word":       {"SWMTKN-1-abc", "begins with EPX1-"},
		"a later version":    {strings.Replace(text, "EPX1", "EPX3", 1), "another version"},
		"cut off":            {text[:len(text)-1], "copy the whole token again"},
		"one letter":         {text[:half] + string(text[half]^1) + text[half+1:], "copy the whole token again"},
		"typographic quotes": {"“" + text + "”", "U+201C '“'"},
		"a dash":             {strings.Replace(text, "-", "–", 1), "U+2013 '–'"},
		"only the prefix":    {"EPX1-", "copy the whole token again"},
	} {
		if got, err := ParseToken(c.pasted); err == nil || !strings.Contains(err.Error(), c.says) {
			t.Errorf("%s: %+v, %v; want an error that says %q", name, got, err, c.says)
		}
	}
}

func TestTokenOfAnyPOP(t *testing.T) {
	rapid.Check(t, func(r *rapid.T) {
		want := Token{Key: aKey, Secure: rapid.Bool().Draw(r, "secure")}
		for range rapid.IntRange(1, MaxSeeds).Draw(r, "seeds") {
			host := rapid.StringMatching(`[a-z0-9:.-]{1,253}`).Draw(r, "host")
			want.Seeds = append(want.Seeds, Seed{host, rapid.Uint16().Draw(r, "gossip"), rapid.Uint16().Draw(r, "sync")})
		}
		text, err := want.Encode()
		if err != nil {
			r.Fatal(err)
		}
		if got, err := ParseToken(text); err != nil || !reflect.DeepEqual(got, want) {
			r.Fatalf("%+v, %v; want %+v", got, err, want)
		}
	})
}

// The text is what a released version has printed.
func TestTokenOfFirstFormat(t *testing.T) {
	const text = "EPX1-Mh9mUQ2yc0pQxJ3v2b0ZbN8C1cT1H4R6s9wYk5u0aVgfCh8LMTkyLjAuMi4xtFg_eQ"
	want := Token{Key: aKey, Seeds: []Seed{{"192.0.2.1", 7946, 7947}}}
	if got, err := ParseToken(text); err != nil || !reflect.DeepEqual(got, want) {
		t.Errorf("read %+v, %v", got, err)
	}
	if got, err := want.Encode(); err != nil || got != text {
		t.Errorf("wrote %s, %v", got, err)
	}
}
