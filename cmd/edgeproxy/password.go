package main

import (
	"bufio"
	"cmp"
	"fmt"
	"io"
	"os"
	"regexp"
	"strings"

	"github.com/edgeproxy/edgeproxy/internal/human"
	"github.com/edgeproxy/edgeproxy/mesh/httproute"
	"golang.org/x/crypto/bcrypt"
	"golang.org/x/term"
)

// maxPassword is the length of the longest password that bcrypt takes, in bytes.
const maxPassword = 72

// hashedPattern matches a line of htpasswd, or only its hash.
var hashedPattern = regexp.MustCompile(`(?m)(^|:)(\$(2[abxy]|apr1|[156y])\$|\{S?SHA\})\S{20}`)

// addPasswords adds a hash to each of the values of --user that is only a name. The password never leaves this process.
func (c *cli) addPasswords(in io.Reader, users []string) error {
	var input string
	var lines *bufio.Scanner
	for i, name := range users {
		if name == "" || name == httproute.Off || strings.HasPrefix(name, "-") || strings.Contains(name, ":") {
			continue
		}
		var password string
		if f, ok := in.(*os.File); ok && term.IsTerminal(int(f.Fd())) {
			var err error
			if password, err = c.askPassword(f, name); err != nil {
				return err
			}
		} else {
			if lines == nil {
				text, _ := io.ReadAll(io.LimitReader(in, 1<<16)) // an error leaves the password empty
				input = human.DecodeFile(string(text))
				lines = bufio.NewScanner(strings.NewReader(input))
			}
			if hashedPattern.MatchString(input) || strings.Contains("\n"+input, "\n"+name+":") {
				return usagef(`--user %s: the standard input looks like a file from htpasswd: give only the password there, `+
					`or give each line of "htpasswd -B" as --user 'NAME:HASH'`, name)
			}
			lines.Scan()
			password = lines.Text()
		}
		if password == "" || len(password) > maxPassword {
			return usagef("--user %s: the password has %d bytes: type one of 1 to %d, or give it as a line of the standard input", name, len(password), maxPassword)
		}
		hash, err := bcrypt.GenerateFromPassword([]byte(password), bcrypt.DefaultCost)
		if err != nil {
			return err
		}
		users[i] = name + ":" + string(hash)
	}
	return nil
}

// askPassword reads a password twice from a terminal, without showing it.
func (c *cli) askPassword(terminal *os.File, name string) (string, error) {
	read := func(prompt string) (string, error) {
		fmt.Fprint(c.stderr, prompt)
		defer fmt.Fprintln(c.stderr)
		text, err := term.ReadPassword(int(terminal.Fd()))
		return string(text), err
	}
	password, err := read("Password of " + printable(name) + ": ")
	if err != nil || password == "" {
		return "", err
	}
	again, err := read("Once more: ")
	if again != password {
		return "", cmp.Or(err, usagef("the two passwords differ; nothing was changed"))
	}
	return password, nil
}
