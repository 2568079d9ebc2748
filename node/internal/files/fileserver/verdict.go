package fileserver

import (
	"cmp"
	"fmt"
	"net/http"
	"path"
	"slices"
	"strings"

	"github.com/edgeproxy/edgeproxy/node/internal/files/htaccess"
	"github.com/edgeproxy/edgeproxy/proxy/httpmsg"
)

// This file applies the .htaccess files on a path to a request. Their patterns can cost more than the rest of the
// request, so it remembers the verdicts.

const (
	maxVerdicts   = 4096 // in parsedFiles
	maxNameLength = 255  // of a file; it bounds the time of a match
	maxRest       = 1024 // of the part of a path that is not on disk; it bounds that time too
)

const guardRemedy = "so it needs a route with --user, --forward-auth, --client-ca or --allow"

// TopGuard is the reason for a guard if only the top file asks for one, outside of <Files> and <FilesMatch>.
const TopGuard = `".htaccess" admits only some clients to the site, ` + guardRemedy

// IsOpenedByRoute reports whether a request needs no guard despite a reason for one. The operator has then replaced the
// rules for the whole site by a route, and has opened this path by another.
func IsOpenedByRoute(r *http.Request, guardReason string) bool {
	return guardReason == TopGuard && r.Header.Get(httpmsg.FileOpened) != ""
}

// stricterGuard returns the one of two reasons that is harder to satisfy. Each may be "".
func stricterGuard(a, b string) string {
	if a == TopGuard {
		return cmp.Or(b, a)
	}
	return cmp.Or(a, b)
}

// deniedError is the error for a path that an .htaccess closes to all clients. Its text names that file.
type deniedError string

func (e deniedError) Error() string {
	return string(e) + "; change that rule to open it (php_htaccess: false ignores all such rules)"
}

// isByHtaccess reports whether an .htaccess is the cause of an error.
func isByHtaccess(err error) bool {
	switch err.(type) {
	case deniedError, unreadableError:
		return true
	}
	return false
}

// via says how a request leads to a name.
type via uint8

const (
	asNamed   via = iota
	asIndex       // the request names only the directory
	asFront       // the request names a missing path
	asMissing     // the name is the first of that path that is not on disk
)

// lookup is what a verdict depends on, besides the .htaccess files.
type lookup struct {
	site      string // Dir.Path
	dir, base string // dir is as for readRules
	rest      string // of the requested path, after base
	via       via
}

// verdict has an error if the name is closed. If only some clients are admitted, it has the reason why the request needs a guard.
type verdict struct {
	guardReason        string
	err                error
	isDeniedButMissing bool // so its request goes to the front controller
}

// knownVerdict holds as long as the path has these files.
type knownVerdict struct {
	verdict
	rules pathRules
}

// checkHtaccess returns the verdict of the .htaccess files on the requested path of a file. pathInfo follows the name of a script.
func (d Dir) checkHtaccess(top *handle, name, pathInfo string, via via) (guardReason string, err error) {
	if !d.PHP || !d.Access.obeysHtaccess {
		return "", nil
	}
	name = dropDots("/" + strings.TrimPrefix(name, "/"))
	dir, base := path.Split(name[1:])
	rules, err := d.readRules(top, dir)
	if err != nil {
		return "", err
	}
	return d.judge(rules, lookup{d.Path, dir, base, shorten(dropDots(pathInfo)), via})
}

// checkMissing is checkHtaccess for a path that goes to the front controller.
func (d Dir) checkMissing(top *handle, name string) (guardReason string, err error) {
	if !d.Access.obeysHtaccess {
		return "", nil
	}
	name = dropDots(name)
	dir, base := splitAtMissing(top, name)
	rules, err := d.readRules(top, dir)
	if err != nil {
		d.noteUnreadable(err)
		return rules.guardBesideDenial(), nil
	}
	rest := name[min(len(name), len("/"+dir+base)):] // the name of a directory may lack its slash
	return d.judge(rules, lookup{d.Path, dir, shorten(base), shorten(rest), asMissing})
}

// dropDots removes the segments "." of a path, as Apache does. Each would hide the path from a pattern, and add
// the .htaccess of its directory once more.
func dropDots(name string) string {
	for strings.Contains(name, "/./") {
		name = strings.ReplaceAll(name, "/./", "/")
	}
	if strings.HasSuffix(name, "/.") {
		return strings.TrimSuffix(name, ".")
	}
	return name
}

// shorten removes the middle of a text that exceeds maxRest, because most patterns are about the ends of a path.
func shorten(text string) string {
	if len(text) <= maxRest {
		return text
	}
	return text[:maxRest/2] + text[len(text)-maxRest/2:]
}

func (d Dir) judge(rules pathRules, l lookup) (guardReason string, err error) {
	if len(rules.files) == 0 {
		return "", nil
	}
	v := d.Memory.parsed.verdictOf(rules, l)
	if v.err == nil && !v.isDeniedButMissing {
		d.noteIgnored(rules)
	}
	return v.guardReason, v.err
}

// verdictOf is pathRules.verdictOf, from memory if possible.
func (p *parsedFiles) verdictOf(rules pathRules, l lookup) verdict {
	p.mu.Lock()
	known := p.verdicts[l]
	p.mu.Unlock()
	if slices.Equal(known.rules.files, rules.files) && slices.Equal(known.rules.names, rules.names) {
		return known.verdict
	}
	v := rules.verdictOf(l)
	l.dir, l.base, l.rest = strings.Clone(l.dir), strings.Clone(l.base), strings.Clone(l.rest) // or they would keep a long URL in memory
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.verdicts == nil || len(p.verdicts) >= maxVerdicts {
		p.verdicts = map[lookup]knownVerdict{}
	}
	p.verdicts[l] = knownVerdict{v, rules}
	return v
}

func (r pathRules) verdictOf(l lookup) verdict {
	if line, by := r.refusingLine(l); line > 0 {
		return verdict{err: deniedError(fmt.Sprintf("%.100q denies it in line %d", r.names[by], line))}
	}
	access, by := decide(r.files, l)
	switch {
	case access == htaccess.Closed && l.via == asMissing: // an app may have pages with the name of a private directory, as in /vendor/login
		return verdict{guardReason: r.guardBesideDenial(), isDeniedButMissing: true}
	case access == htaccess.Closed:
		return verdict{err: deniedError(fmt.Sprintf("%.100q denies it", r.names[by]))}
	}
	if isScript := l.via != asMissing && path.Ext(l.base) == ".php"; isScript {
		if line, by := r.files.StopsScript(l.base); line > 0 {
			return verdict{err: deniedError(fmt.Sprintf("%.100q turns PHP off in line %d", r.names[by], line))}
		}
	}
	if access != htaccess.NeedsGuard {
		return verdict{}
	}
	access, by = decide(r.files.WithoutTopRules(), l)
	if access >= htaccess.Open {
		return verdict{guardReason: TopGuard}
	}
	return verdict{guardReason: r.guardReason(by)}
}

func decide(files htaccess.Path, l lookup) (access htaccess.Access, by int) {
	if len(l.base) > maxNameLength {
		return htaccess.Closed, 0
	}
	access, by = files.Decide(l.base)
	if l.via == asIndex { // Apache checks the directory's URL before it looks for an index
		if ofDir, byDir := files.Decide(""); ofDir < access {
			return ofDir, byDir
		}
	}
	return access, by
}

// refusingLine is htaccess.Path.Refuses for each path that Apache would pass through.
func (r pathRules) refusingLine(l lookup) (line, by int) {
	dirs := make([]string, len(r.names))
	for i, name := range r.names {
		dirs[i] = "/" + strings.TrimSuffix(name, ".htaccess")
	}
	target := htaccess.Implied
	switch l.via {
	case asNamed:
		target = htaccess.Named
	case asMissing:
		target = htaccess.Missing
		if l.base == "" {
			target = htaccess.Directory
		}
	case asIndex:
		if line, by := r.files.Refuses("/"+l.dir, htaccess.Directory, dirs); line > 0 {
			return line, by
		}
	}
	return r.files.Refuses("/"+l.dir+l.base+l.rest, target, dirs)
}

func (r pathRules) guardReason(by int) string {
	return fmt.Sprintf("%.100q admits only some clients, %s", r.names[by], guardRemedy)
}

// guardBesideDenial returns the reason for a guard of a missing path that is denied, or "". That path must not be more open
// than the names beside it. The top file has its say about the front controller itself.
func (r pathRules) guardBesideDenial() string {
	for i, file := range r.files {
		if r.names[i] != TopHtaccess && file.NeedsGuard() {
			return r.guardReason(i)
		}
	}
	return ""
}
