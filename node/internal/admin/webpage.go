package admin

import (
	"embed"
	"io/fs"
	"net/http"
)

// This file serves the web page of a POP, which shows the mesh and changes nothing.
//
// The page asks the POP's API for everything, and no other host. Without a token it shows what
// the API tells everybody, or asks for one. Its own files are the same for everybody, so they need none.

//go:embed webpage
var webPageFiles embed.FS

// webPagePolicy has the browser load and send nothing from or to elsewhere, and run no script that stands in a
// text.
const webPagePolicy = "default-src 'none'; script-src 'self'; style-src 'self'; connect-src 'self'; img-src 'self' data:; base-uri 'none'; form-action 'none'; frame-ancestors 'none'"

// webPage returns the files: index.html at /, and the others below /page/.
func webPage() http.Handler {
	files, err := fs.Sub(webPageFiles, "webpage")
	if err != nil {
		panic(err) // the directory is part of the program
	}
	serve := http.StripPrefix("/page/", http.FileServerFS(files))
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		h := w.Header()
		h.Set("Content-Security-Policy", webPagePolicy)
		h.Set("X-Content-Type-Options", "nosniff")
		h.Set("Referrer-Policy", "no-referrer")
		h.Set("Cache-Control", "no-cache") // another version after an upgrade
		if r.URL.Path == "/" {
			http.ServeFileFS(w, r, files, "index.html")
			return
		}
		serve.ServeHTTP(w, r)
	})
}
