package fileserver

import (
	"fmt"
	"io"
	"os"
	"path"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/edgeproxy/edgeproxy/node/internal/files/htaccess"
	"golang.org/x/sys/unix"
)

// Many PHP apps keep private files below their top, and rely on an .htaccess. This file reads those on a path for
// package htaccess. That of the top does not count, because the operator has published that directory by name.

// Limits. docs/reference/php.md states the size of a file and the interval.
const (
	maxHtaccess      = 64 << 10
	maxParsed        = 8 << 20     // bytes in parsedFiles
	htaccessInterval = time.Second // between two checks for a file in Memory
)

const maxNameLength = 255 // of a file; it bounds the time of a match

// unreadableError is the name of an .htaccess that closes its directory because its rules are unknown.
type unreadableError string

func (e unreadableError) Error() string {
	return fmt.Sprintf("%.100q cannot be read, so it closes its directory; use chmod o+r, and check that it is a file of at most %d KB",
		string(e), maxHtaccess>>10)
}

// pathRules are the .htaccess files on a path, the outermost first.
type pathRules struct {
	files htaccess.Path
	names []string // below the top
}

// with returns the rules with one more file. It does not change r.
func (r pathRules) with(name string, file *htaccess.File) pathRules {
	n := len(r.files)
	return pathRules{append(r.files[:n:n], file), append(r.names[:n:n], name)}
}

func (r pathRules) guardReason(by int) string {
	return fmt.Sprintf("%.100q admits only some clients, so it needs a route with --user, --forward-auth, --client-ca or --allow", r.names[by])
}

// checkHtaccess returns an error if the .htaccess files on the requested path of a file close it. If they admit only
// some clients, it returns the reason why the request needs a guard. isIndex says that the request names only the directory.
func (d Dir) checkHtaccess(top *handle, name string, isIndex bool) (guardReason string, err error) {
	if !d.PHP || !d.Access.obeysHtaccess {
		return "", nil
	}
	dir, base := path.Split(strings.TrimPrefix(name, "/"))
	rules, err := d.readRules(top, dir)
	if err != nil {
		return "", err
	}
	access, by := rules.files.Decide(base)
	if isIndex { // Apache checks the directory's URL before it looks for an index
		if ofDir, byDir := rules.files.Decide(""); ofDir < access {
			access, by = ofDir, byDir
		}
	}
	switch access {
	case htaccess.Closed:
		return "", hiddenError(fmt.Sprintf("%.100q denies it; change that rule to open it (php_htaccess: false ignores all such rules)", rules.names[by]))
	case htaccess.NeedsGuard:
		guardReason = rules.guardReason(by)
	}
	d.noteIgnored(rules)
	return guardReason, nil
}

// checkMissing is checkHtaccess for a path that goes to the front controller. A denial does not hide it, because an app
// may have pages with the name of a private directory, as in /vendor/login.
func (d Dir) checkMissing(top *handle, name string) (guardReason string) {
	if !d.Access.obeysHtaccess {
		return ""
	}
	dir, base := splitAtMissing(top, name)
	rules, err := d.readRules(top, dir)
	d.noteUnreadable(err)
	access, by := htaccess.Closed, 0
	if err == nil && len(base) <= maxNameLength {
		access, by = rules.files.Decide(base)
	}
	if access == htaccess.Closed { // it must not be more open than the names beside it
		by = slices.IndexFunc(rules.files, (*htaccess.File).NeedsGuard)
	} else {
		d.noteIgnored(rules)
	}
	if access >= htaccess.Open || by < 0 {
		return ""
	}
	return rules.guardReason(by)
}

// splitAtMissing returns the directories of a path that exist, as for readRules, and the name after them, as Apache does.
func splitAtMissing(top *handle, name string) (dir, base string) {
	for base := range strings.SplitSeq(strings.TrimPrefix(name, "/"), "/") {
		if base == "" || unix.Fstatat(top.fd, "./"+dir+base+"/.", new(unix.Stat_t), 0) != nil {
			return dir, base
		}
		dir += base + "/"
	}
	return dir, ""
}

// readRules returns the rules for a directory below the top, with an error those so far. dir is "", or ends with a slash.
func (d Dir) readRules(top *handle, dir string) (rules pathRules, err error) {
	for i := range len(dir) {
		if dir[i] != '/' {
			continue
		}
		name := dir[:i+1] + ".htaccess"
		if file, err := d.readHtaccess(top, name); err != nil {
			return rules, err
		} else if file != nil {
			rules = rules.with(name, file)
		}
	}
	return rules, nil
}

// readHtaccess returns a parsed file, or nil if it is missing.
func (d Dir) readHtaccess(top *handle, name string) (file *htaccess.File, err error) {
	found, err := locate(top, "./"+name)
	if err == nil {
		defer found.Close()
		file, err = d.Memory.parsed.read(found)
	}
	switch {
	case os.IsPermission(err), err == os.ErrInvalid:
		return nil, unreadableError(name)
	case isMissing(err):
		return nil, nil
	}
	return file, err
}

// parsedFiles keeps the .htaccess files that were parsed. It is safe for concurrent use.
type parsedFiles struct {
	mu        sync.Mutex
	byText    map[string]func() *htaccess.File // each parses once
	byVersion map[version]*htaccess.File       // only settled versions, which stand for their text
	used      int
}

const parsedEntrySize = 256

// read parses a file unless its text is known. It returns os.ErrInvalid unless the file is regular, and within maxHtaccess.
func (p *parsedFiles) read(found *handle) (*htaccess.File, error) {
	v := versionOf(statOf(found.info))
	if !found.info.Mode().IsRegular() || v.size > maxHtaccess {
		return nil, os.ErrInvalid
	}
	p.mu.Lock()
	file := p.byVersion[v]
	p.mu.Unlock()
	if file != nil {
		return file, nil
	}
	isSettled := v.isSettled() // before the read
	text, err := readText(found)
	if err != nil {
		return nil, err
	}
	file = p.parserOf(text)()
	if isSettled {
		p.mu.Lock()
		defer p.mu.Unlock()
		p.chargeLocked(parsedEntrySize)
		p.byVersion[v] = file
	}
	return file, nil
}

func (p *parsedFiles) parserOf(text string) func() *htaccess.File {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.byText[text] == nil {
		p.chargeLocked(parsedEntrySize + len(text))
		p.byText[text] = sync.OnceValue(func() *htaccess.File {
			file := htaccess.Parse(text)
			p.mu.Lock()
			defer p.mu.Unlock()
			p.chargeLocked(file.Size())
			return file
		})
	}
	return p.byText[text]
}

// chargeLocked counts bytes. If there is no room for them, it drops all files.
func (p *parsedFiles) chargeLocked(size int) {
	if p.byText == nil || p.used+size > maxParsed {
		p.byText, p.byVersion, p.used = map[string]func() *htaccess.File{}, map[version]*htaccess.File{}, 0
	}
	p.used += size
}

func readText(found *handle) (string, error) {
	file, err := found.reopen()
	if err != nil {
		return "", err
	}
	defer file.Close()
	text, err := io.ReadAll(io.LimitReader(file, maxHtaccess))
	return string(text), err
}
