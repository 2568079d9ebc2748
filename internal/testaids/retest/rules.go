package main

import (
	"errors"
	"fmt"
	"os"
	"regexp"
	"strings"
	"time"
)

// maxKnown is the maximum number of known rare failures that are not fixed.
const maxKnown = 10

// rules has the tests that are never repeated, and the known failures.
type rules struct {
	never []pattern
	known []known
}

// pattern matches tests: both expressions match a whole name.
type pattern struct{ pkg, test *regexp.Regexp }

// known is a test that fails now and then: its package without the module's
// path, its name, the day on which that was last seen, and what is known of the cause.
type known struct{ pkg, test, day, cause string }

func readRules(neverFile, knownFile string) (*rules, error) {
	never, err := os.ReadFile(neverFile)
	if err != nil {
		return nil, err
	}
	known, err := os.ReadFile(knownFile)
	if err != nil {
		return nil, err
	}
	var r rules
	return &r, errors.Join(r.parseNever(neverFile, string(never)), r.parseKnown(knownFile, string(known)))
}

// forEachEntry calls add for each line that is neither empty nor a comment.
func forEachEntry(file, text string, add func(line string) error) error {
	number := 0
	for line := range strings.Lines(text) {
		number++
		if line = strings.TrimSpace(line); line == "" || strings.HasPrefix(line, "#") {
			continue
		}
		if err := add(line); err != nil {
			return fmt.Errorf("%s:%d: %w", file, number, err)
		}
	}
	return nil
}

func (r *rules) parseNever(file, text string) error {
	return forEachEntry(file, text, func(line string) error {
		fields := strings.Fields(line)
		if len(fields) != 2 {
			return errors.New("want two expressions: package and test")
		}
		pkg, err := regexp.Compile("^(" + fields[0] + ")$")
		if err != nil {
			return err
		}
		test, err := regexp.Compile("^(" + fields[1] + ")$")
		r.never = append(r.never, pattern{pkg, test})
		return err
	})
}

func (r *rules) parseKnown(file, text string) error {
	return forEachEntry(file, text, func(line string) error {
		fields := strings.SplitN(line, " ", 4)
		if len(fields) != 4 {
			return errors.New("want day, package, test and cause")
		}
		if _, err := time.Parse(time.DateOnly, fields[0]); err != nil {
			return err
		}
		if r.known = append(r.known, known{day: fields[0], pkg: fields[1], test: fields[2], cause: fields[3]}); len(r.known) > maxKnown {
			return fmt.Errorf("more than %d known failures: mend one first", maxKnown)
		}
		return nil
	})
}

// modulePath is the prefix of the names of the module's packages.
const modulePath = "github.com/edgeproxy/edgeproxy/"

// topLevelTest returns the name of the test that a subtest belongs to.
func topLevelTest(test string) string {
	name, _, _ := strings.Cut(test, "/")
	return name
}

func (r *rules) neverRepeated(f failure) bool {
	for _, p := range r.never {
		if p.pkg.MatchString(strings.TrimPrefix(f.pkg, modulePath)) && p.test.MatchString(topLevelTest(f.test)) {
			return true
		}
	}
	return false
}

var seedPattern = regexp.MustCompile(`(?i)\bseed[ =]-?\d+`)

// describe returns a line about a test that failed once: its name, its seed
// and whether that is known.
func (r *rules) describe(f failure) string {
	pkg := strings.TrimPrefix(f.pkg, modulePath)
	line := "  " + pkg + " " + f.test
	if s := seedPattern.FindString(f.output); s != "" {
		line += ", " + s
	}
	for _, k := range r.known {
		if k.pkg == pkg && k.test == topLevelTest(f.test) {
			return line + ": known since " + k.day + ": " + k.cause
		}
	}
	return line + ": not in " + knownFile + ": look for the cause"
}
