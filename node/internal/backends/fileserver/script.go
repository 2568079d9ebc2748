package fileserver

import (
	"net/http"
	"path"
	"strings"

	"github.com/edgeproxy/edgeproxy/internal/fileheader"
)

// Script is the PHP file that responds to a request.
type Script struct {
	Root, File string // without links, so that PHP's caches follow a deploy
	Name       string // its path below Root, with links
	PathInfo   string // the rest of the request's path
	Implied    string // a value of fileheader.Implied, or "" if the request names the script
}

// ScriptOrFile returns the script for a request, or else the response of RoundTrip. d must have PHP.
func (d Dir) ScriptOrFile(r *http.Request) (*Script, *http.Response) {
	if !strings.HasSuffix(r.URL.Path, "/") { // an index.php can appear beside an index.html
		if res := d.repeat(r); res != nil {
			return nil, res
		}
	}
	script, err := d.findScript(r)
	if script != nil {
		return script, nil
	}
	return nil, d.respond(r, err)
}

// findScript returns the first script that exists: the one in the path, a directory's index.php, or /index.php.
// A file goes before the last one, even if it is hidden. The result is nil without an error if no script runs.
func (d Dir) findScript(r *http.Request) (*Script, error) {
	dir, err := d.Access.openDir(d.Path)
	if err != nil {
		return nil, errClosed
	}
	defer dir.Close()
	name := mergeSlashes(r.URL.Path)
	if strings.Contains(name+"/", "/../") { // the result must not show what exists outside
		return nil, nil
	}
	if start, _, isNamed := strings.Cut(name+"/", ".php/"); isNamed {
		if script := d.scriptAt(dir, start+".php", ""); script != nil {
			script.PathInfo = name[len(script.Name):]
			return script, nil
		}
	}
	if script := d.indexScript(r, dir, name); script != nil && !strings.HasSuffix(name, "/") {
		return nil, errNeedsSlash
	} else if script != nil {
		return script, nil
	}
	file, err := d.findName(nil, r, dir, name)
	if err == nil {
		file.Close()
	}
	if _, isHidden := err.(hiddenError); isHidden || !isMissing(err) {
		return nil, nil
	}
	return d.scriptAt(dir, fileheader.FrontScript, fileheader.FrontScript), nil
}

// indexScript returns the index.php of the directory with this path, or nil.
func (d Dir) indexScript(r *http.Request, dir *handle, name string) *Script {
	switch {
	case hasEscapedSlash(r), !strings.HasPrefix(name, "/"): // routes have seen another directory
		return nil
	case name == "/":
		return d.scriptAt(dir, fileheader.FrontScript, fileheader.FrontScript)
	}
	return d.scriptAt(dir, strings.TrimSuffix(name, "/")+"/"+fileheader.IndexScript, fileheader.IndexScript)
}

// scriptAt returns the script with a path, or nil unless that leads to a .php file which passes the checks of files.
func (d Dir) scriptAt(dir *handle, name, implied string) *Script {
	if !isOnlySource(checkName(name)) {
		return nil
	}
	file, err := locate(dir, "./"+name)
	if err != nil {
		return nil
	}
	defer file.Close()
	if !isOnlySource(d.Access.checkFile(dir, file)) || d.Access.checkKind(file) != nil || path.Ext(file.path) != ".php" {
		return nil
	}
	return &Script{Root: dir.path, File: file.path, Name: name, Implied: implied}
}

// isOnlySource reports whether a check has refused a file for no other reason than that it is PHP source.
func isOnlySource(err error) bool { return err == errSource }
