package main

import (
	"io"
	"regexp"
	"strings"
	"testing"
)

func TestServiceListFitsATerminal(t *testing.T) {
	db := t.TempDir() + "/routing.db"
	add := "service add customer-portal --website --host portal.example.com --cert acme --cache --soft 5 --hard 9 --panic-threshold 50"
	if code := run(append(strings.Fields(add), "--health-check", "http path=/up", "--db", db), nil, io.Discard, t.Output(), nil); code != 0 {
		t.Fatal("exit code", code)
	}
	term := onTerminal(t, 80, 24, "service", "list", "--db", db)
	for _, word := range []string{"customer-portal", "portal.example.com", "hard=9", "path=/up", "answer_timeout=120s"} {
		term.shows(word)
	}
	plain := regexp.MustCompile(`\x1b\[\d+m|\r`).ReplaceAllString(term.text(), "")
	if regexp.MustCompile(`.{81}`).MatchString(plain) {
		t.Errorf("wider than the terminal:\n%s", plain)
	}
}
