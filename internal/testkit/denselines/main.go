// Command denselines refuses new lines of two kinds that are easy to misread:
//
//	if p.neededAt = now; !recent {   // an if or a switch hides a write
//	return cmp.Or(err, write())      // cmp.Or has a call that returns an error, which runs even after an error
//
// The file of counts has the number of such lines in each package, with its tests. That number may only fall.
// Run the command at the top of the module. After you have mended lines, -lower writes the new counts:
//
//	go run ./internal/testkit/denselines -lower
package main

import (
	"errors"
	"flag"
	"fmt"
	"os"
	"strings"
)

const countsFile = ".ci/dense-lines.txt"

func main() {
	lower := flag.Bool("lower", false, "write the counts that have fallen to "+countsFile)
	flag.Parse()
	if err := run(*lower); err != nil {
		fmt.Fprintln(os.Stderr, "denselines:", err)
		os.Exit(1)
	}
}

func run(lower bool) error {
	text, err := os.ReadFile(countsFile)
	if err != nil {
		return err
	}
	allowed, err := parseCounts(string(text))
	if err != nil {
		return fmt.Errorf("%s: %w", countsFile, err)
	}
	found, err := findIn("./...")
	if err != nil {
		return err
	}
	if lower {
		allowed = allowed.loweredTo(found)
		if err := os.WriteFile(countsFile, []byte(allowed.String()), 0o644); err != nil {
			return err
		}
	}
	if faults := allowed.compare(found); len(faults) > 0 {
		return errors.New(strings.Join(faults, "\n"))
	}
	return nil
}
