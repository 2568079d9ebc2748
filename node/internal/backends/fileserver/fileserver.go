// Package fileserver answers HTTP requests with the files of a directory, and decides what may be read.
//
//	access := fileserver.NewAccess(roots).Except(private)
//	err := access.Check("/srv/shop/static") // with a remedy
//	fileserver.Dir{Path: "/srv/shop/static", Access: access, Log: log}.ServeHTTP(w, r)
//
// No check relies on a name, because links can move at any moment. Each request opens the directory and the file, and
// asks the kernel what it has opened: the directory must lie below a root, the file must lie in the directory, and
// neither may be private. The package opens no socket.
package fileserver

import (
	"errors"
	"fmt"
	"io/fs"
	"net/http"
	"net/url"
	"path"
	"strings"
	"syscall"
	"time"

	"github.com/rs/zerolog"
)

const indexName = "index.html"

var (
	errDirectory  = errors.New("the name is that of a directory")
	errLinkLeaves = errors.New("a link leads out of the directory")
)

// Dir is the handler of one directory.
type Dir struct {
	Path   string
	SPA    bool // a browser that asks for a missing page gets /index.html
	Access *Access
	Log    zerolog.Logger
}

// ServeHTTP implements http.Handler. It answers 503 if the directory cannot be served.
func (d Dir) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	w.Header().Set("X-Content-Type-Options", "nosniff")
	if r.Method != http.MethodGet && r.Method != http.MethodHead {
		w.Header().Set("Allow", "GET, HEAD")
		Fail(w, http.StatusMethodNotAllowed)
		return
	}
	name, isPath := strings.CutPrefix(r.URL.Path, "/")
	if !isPath || !isPublic(name) {
		Fail(w, http.StatusNotFound)
		return
	}
	dir, err := d.Access.openDir(d.Path)
	if err != nil {
		Fail(w, http.StatusServiceUnavailable)
		return
	}
	defer dir.Close()
	if err = d.serveName(w, r, dir, name); isMissing(err) && d.SPA {
		w.Header().Set("Vary", "Accept")
		if strings.Contains(strings.Join(r.Header["Accept"], ","), "text/html") {
			err = d.serveFile(w, r, dir, indexName)
		}
	}
	switch {
	case err == nil:
	case err == errLinkLeaves:
		d.Log.Warn().Str("file", path.Join(d.Path, name)).Msg("a link leads out of the served directory, so it gets 404; copy the file into the directory")
		Fail(w, http.StatusNotFound)
	case isMissing(err):
		Fail(w, http.StatusNotFound)
	case errors.Is(err, fs.ErrPermission):
		d.Log.Warn().Str("file", path.Join(d.Path, name)).Str("user", userName()).
			Msg("the POP's user may not read a file; make it readable, as with chmod -R o+rX")
		Fail(w, http.StatusForbidden)
	default:
		d.Log.Warn().Err(err).Str("file", path.Join(d.Path, name)).Msg("cannot open a file")
		Fail(w, http.StatusServiceUnavailable)
	}
}

// serveName answers with a file, with the index of a directory, or with a redirect to that. After an error it has sent nothing.
func (d Dir) serveName(w http.ResponseWriter, r *http.Request, dir *handle, name string) error {
	// A route may protect /a/b, so no other spelling may lead there.
	if strings.Contains(r.URL.Path, "//") || strings.Contains(strings.ToLower(r.URL.RawPath), "%2f") {
		return fs.ErrNotExist
	}
	if name == "" || strings.HasSuffix(name, "/") {
		return d.serveFile(w, r, dir, name+indexName)
	}
	if err := d.serveFile(w, r, dir, name); err != errDirectory {
		return err
	}
	index, _, err := d.Access.open(dir, name+"/"+indexName)
	if err != nil {
		return err
	}
	index.Close()
	// Relative, because a route may have stripped the beginning of the path.
	w.Header().Set("Location", (&url.URL{Path: "./" + path.Base(name) + "/", RawQuery: r.URL.RawQuery}).String())
	w.WriteHeader(http.StatusMovedPermanently)
	return nil
}

func (d Dir) serveFile(w http.ResponseWriter, r *http.Request, dir *handle, name string) error {
	file, info, err := d.Access.open(dir, name)
	if err != nil {
		return err
	}
	defer file.Close()
	dir.Close() // a download holds only the descriptor of its file
	h, modified := w.Header(), info.ModTime()
	h.Set("Content-Type", contentType(name))
	if modified.Year() >= 1990 {
		h.Set("Etag", fmt.Sprintf(`"%x-%x"`, modified.UnixNano(), info.Size()))
	} else { // reproducible builds give one date to every release: 1970 with Nix, 1980 with buildpacks, 1985 with npm
		modified = time.Time{}
	}
	if d.SPA && name == indexName { // it names the scripts of one release
		h.Set("Cache-Control", "no-cache")
	}
	http.ServeContent(w, r, "", modified, file)
	return nil
}

func isMissing(err error) bool {
	switch err {
	case fs.ErrNotExist, errDirectory, errLinkLeaves, syscall.ENOENT, syscall.ENOTDIR, syscall.ELOOP, syscall.ENAMETOOLONG, syscall.EINVAL:
		return true
	}
	return false
}

// Fail answers with an error that no cache keeps.
func Fail(w http.ResponseWriter, status int) {
	w.Header().Set("Cache-Control", "no-store")
	http.Error(w, fmt.Sprintf("%d %s", status, http.StatusText(status)), status)
}
