package config

import (
	"cmp"
	"encoding/base64"
	"errors"
	"math"
	"net"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"

	"github.com/edgeproxy/edgeproxy/internal/human"
	"github.com/edgeproxy/edgeproxy/mesh"
)

// clean trims the spaces around a value. It returns an error for control characters and invalid UTF-8, which no setting allows.
func clean(s string) (string, error) {
	s = strings.TrimSpace(s)
	switch {
	case !utf8.ValidString(s):
		return s, fault{what: "is not UTF-8"}
	case strings.ContainsFunc(s, unicode.IsControl):
		return s, fault{what: "contains a line break, a tab or another control character"}
	}
	return s, nil
}

func parseText(r raw) (string, error) { return r.text, nil }

func parseSecret(r raw) (Secret, error) { return Secret(r.text), nil }

func parseLowerCase(r raw) (string, error) { return asciiLower(r.text), nil }

// asciiLower returns s with A to Z in lower case. strings.ToLower would also turn the Kelvin sign into a k, which
// would pass as a code.
func asciiLower(s string) string {
	return strings.Map(func(r rune) rune {
		if 'A' <= r && r <= 'Z' {
			return r + ('a' - 'A')
		}
		return r
	}, s)
}

func asciiUpper(s string) string {
	return strings.Map(func(r rune) rune {
		if 'a' <= r && r <= 'z' {
			return r - ('a' - 'A')
		}
		return r
	}, s)
}

func parseBool(r raw) (bool, error) {
	switch asciiLower(r.text) {
	case "on", "true", "yes", "1":
		return true, nil
	case "off", "false", "no", "0":
		return false, nil
	}
	return false, fault{what: "is neither on nor off"}
}

func parseInt(r raw) (int, error) {
	n, err := strconv.Atoi(r.text)
	if err != nil && !errors.Is(err, strconv.ErrRange) { // with ErrRange, Atoi returns the nearest int, which is out of range as well
		return 0, fault{what: "is not a whole number"}
	}
	return n, nil
}

func parseFloat(r raw) (float64, error) {
	f, err := strconv.ParseFloat(r.text, 64)
	if err != nil && !math.IsInf(f, 0) || math.IsNaN(f) {
		return 0, fault{what: "is not a number", hint: "e.g. 0.03"}
	}
	return f, nil
}

// parseWholeSeconds parses a whole number of seconds, or days.
func parseWholeSeconds(r raw) (int, error) {
	if d, ok := human.ParseDays(r.text); ok && d%time.Second == 0 {
		return int(d / time.Second), nil
	}
	return parseInt(r)
}

// parseDurationIn returns a parser for durations in this unit. The unit is part of the setting's name, so values have none,
// unless they are days.
func parseDurationIn(unit time.Duration) func(raw) (time.Duration, error) {
	return func(r raw) (time.Duration, error) {
		if d, ok := human.ParseDays(r.text); ok {
			return d, nil
		}
		f, err := strconv.ParseFloat(r.text, 64)
		if d, derr := time.ParseDuration(r.text); err != nil && derr == nil {
			n := strconv.FormatFloat(float64(d)/float64(unit), 'f', -1, 64)
			return 0, fault{what: "is not a plain number: this setting takes no unit", hint: "write " + n + ", without a unit"}
		}
		if err != nil && !math.IsInf(f, 0) || math.IsNaN(f) {
			return 0, fault{what: "is not a number"}
		}
		// A value that does not fit becomes the nearest that does, which is out of every range as well.
		ns := math.Round(f * float64(unit))
		return time.Duration(min(max(ns, -math.MaxInt64/2), math.MaxInt64/2)), nil
	}
}

func checkRange[T cmp.Ordered](lo, hi T) func(T) error {
	return func(v T) error {
		if v < lo || v > hi {
			return fault{what: "is out of range"}
		}
		return nil
	}
}

func checkMemory(mb int) error { return checkRange(128, 1<<24)(cmp.Or(mb, 128)) }

func checkNotEmpty(s string) error {
	if s == "" {
		return fault{what: "is empty"}
	}
	return nil
}

// checkHealthCheck returns an error if package mesh, which also parses the checks in rows, does not accept s.
func checkHealthCheck(s string) error {
	check, err := mesh.ParseCheck(s)
	if check.HasText() {
		return errors.New("has send or expect, which only the --health-check of a service or backend takes")
	}
	if err == nil {
		return nil
	}
	if why := errors.Unwrap(err); why != nil { // without the value and the rule, which every problem has
		err = why
	}
	return fault{what: "is not a valid health check: " + err.Error()}
}

func checkOneOf(words []string) func(string) error {
	return func(s string) error {
		if !slices.Contains(words, s) {
			return fault{what: "is not a known value for this setting"}
		}
		return nil
	}
}

func oneOfRule(words []string) string {
	last := len(words) - 1
	return strings.Join(words[:last], ", ") + " or " + words[last]
}

const (
	lowerAlphanumeric = "abcdefghijklmnopqrstuvwxyz0123456789"
	upperLetters      = "ABCDEFGHIJKLMNOPQRSTUVWXYZ"
	alphanumeric      = lowerAlphanumeric + upperLetters
)

// consistsOf reports whether s has between one and most bytes, all of them from allowed.
func consistsOf(s, allowed string, most int) bool {
	return s != "" && len(s) <= most && strings.Trim(s, allowed) == ""
}

// IsRegion reports whether s can be the code of a region.
func IsRegion(s string) bool { return consistsOf(s, lowerAlphanumeric+"_-", 32) }

// IsNodeName reports whether s can be the name of a POP.
func IsNodeName(s string) bool { return consistsOf(s, alphanumeric+"._-", 63) }

func checkRegion(s string) error {
	if !IsRegion(s) {
		return fault{what: "is not a region code", hint: "e.g. sa, us, eu, ap or eu-west"}
	}
	return nil
}

func checkNodeName(s string) error {
	if s != "" && !IsNodeName(s) {
		return fault{what: "is not a valid POP name", hint: "e.g. sa-1"}
	}
	return nil
}

func checkToken(s Secret) error {
	hidden := func(r rune) bool { return r < '!' || r > '~' }
	if len(s) > 4096 || strings.ContainsFunc(string(s), hidden) {
		return fault{what: "cannot be sent as a bearer token", hint: "e.g. the output of: openssl rand -hex 32"}
	}
	return nil
}

// checkClusterKey checks the form only. Whether two POPs have the same key shows when they connect.
func checkClusterKey(s Secret) error {
	if s == "" {
		return nil
	}
	key, err := base64.RawStdEncoding.DecodeString(strings.TrimRight(string(s), "="))
	if err != nil || len(key) != 32 {
		return fault{what: "is not base64 of 32 bytes", hint: "\"edgeproxy keygen\" prints one"}
	}
	return nil
}

// Off is the value of listen_addr for a POP without a default listener.
const Off = "off"

func checkHostPortOrOff(addr string) error {
	if addr == Off {
		return nil
	}
	return checkHostPort(addr)
}

func checkHostPort(addr string) error {
	const example = "e.g. 0.0.0.0:8080, [::1]:8080 or :8080"
	host, port, err := net.SplitHostPort(addr)
	if err != nil {
		switch {
		case isPort(addr):
			return fault{what: "has no colon before the port", hint: "write :" + addr}
		case strings.Count(addr, ":") > 1:
			return fault{what: "is not host:port", hint: "put an IPv6 address in brackets, e.g. [::1]:8080"}
		}
		return fault{what: "is not host:port", hint: example}
	}
	if !isPort(port) {
		return fault{what: "has no port number from 0 to 65535", hint: example}
	}
	if _, err := netip.ParseAddr(host); err != nil && host != "" && !strings.EqualFold(host, "localhost") {
		// A name can have several addresses, and they can change; a socket is bound to one.
		return fault{what: "names a host instead of an address", hint: "write the host's IP address, or :" + port + " for all addresses"}
	}
	return nil
}

func isPort(s string) bool {
	_, err := strconv.ParseUint(s, 10, 16)
	return err == nil
}
