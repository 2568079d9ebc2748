//go:build linux

package main

import (
	"bytes"
	"compress/gzip"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"path"
	"strconv"
	"sync/atomic"
)

const (
	siteName = "bench.test"
	appAddr  = "127.0.0.1:3000"
	pageName = "index.html"
	pageSize = 60_000
)

// assetSizes are in KB: a few large bundles and many small files, 1 MB in all.
var assetSizes = []int{160, 110, 90, 80, 70, 60, 50, 45, 40, 35, 30, 27, 24, 21, 19, 17, 15, 14, 13, 12, 11, 10, 9, 8, 7, 6, 5, 5, 4, 3}

// timerScript puts into the title the number of assets that have loaded, and the ms from the first packet to the last byte.
const timerScript = `<script>addEventListener("load", () => {
  const [page] = performance.getEntriesByType("navigation");
  const assets = performance.getEntriesByType("resource").filter(r => r.name.includes("/asset-") && r.decodedBodySize > 0);
  const end = Math.max(page.responseEnd, ...assets.map(r => r.responseEnd));
  document.title = "loaded " + new Set(assets.map(r => r.name)).size + " in " + (end - page.connectStart);
})</script>`

// site is the app: a private page with its public styles and scripts, all uncompressed. It has the same files in every
// directory, so a new directory is a page that no cache has seen.
type site struct {
	files  map[string][]byte
	assets []string // in the order of the page

	assetRequests atomic.Int64
}

func newSite() *site {
	s, text := &site{files: map[string][]byte{}}, newWriter()
	page := []byte(`<!doctype html><html><head><meta charset="utf-8"><link rel="icon" href="data:,">` + "\n")
	for i, kb := range assetSizes {
		ending, tag, line := "js", `<script defer src="%s"></script>`, text.function
		if i%3 == 0 {
			ending, tag, line = "css", `<link rel="stylesheet" href="%s">`, text.rule
		}
		name := fmt.Sprintf("asset-%d.%s", i, ending)
		s.assets, s.files[name] = append(s.assets, name), fill(nil, kb*1000, line)
		page = fmt.Appendf(page, tag+"\n", name)
	}
	s.files[pageName] = fill(append(page, timerScript+"</head><body>\n"...), pageSize, text.paragraph)
	return s
}

// fill appends lines until b has size bytes or a few more.
func fill(b []byte, size int, line func() string) []byte {
	for len(b) < size {
		b = append(b, line()...)
	}
	return b
}

// writer makes up valid code and text that gzip shrinks to about 30 %, as it does real ones.
type writer struct {
	random *rand.Rand
	rank   *rand.Zipf
	words  []string
}

func newWriter() *writer {
	w := &writer{random: rand.New(rand.NewPCG(1, 2)), words: make([]string, 4000)}
	for i := range w.words {
		for range 3 + w.random.IntN(7) {
			w.words[i] += string(rune('a' + w.random.IntN(26)))
		}
	}
	w.rank = rand.NewZipf(w.random, 1.1, 3, uint64(len(w.words)-1))
	return w
}

// line replaces each of the n verbs in format by a word. Some words are much more frequent than others.
func (w *writer) line(format string, n int) string {
	words := make([]any, n)
	for i := range words {
		words[i] = w.words[w.rank.Uint64()]
	}
	return fmt.Sprintf(format+"\n", words...)
}

func (w *writer) function() string {
	return w.line(`function $%s(e,t){return e.%s?this.%s(t.%s,"%s"):t.%s.%s(e)}`, 7)
}

func (w *writer) rule() string {
	return w.line(".%s-%s .%s>.%s{color:var(--%s);margin:var(--%s-%s)}", 7)
}

func (w *writer) paragraph() string {
	return w.line(`<p class="text"><a href="/%s/">%s</a> %s %s %s %s %s.</p>`, 7)
}

// sizes returns the bytes of all files, plain and with gzip.
func (s *site) sizes() (plain, compressed int) {
	for _, body := range s.files {
		var b bytes.Buffer
		w := gzip.NewWriter(&b)
		_, _ = w.Write(body) // a buffer takes all
		_ = w.Close()
		plain, compressed = plain+len(body), compressed+b.Len()
	}
	return plain, compressed
}

var contentTypes = map[string]string{".html": "text/html", ".css": "text/css", ".js": "text/javascript"}

func (s *site) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	name, h := path.Base(r.URL.Path), w.Header()
	switch body := s.files[name]; {
	case r.Method == http.MethodPost:
		form, _ := io.ReadAll(r.Body) // the visitor checks the answer
		_, _ = w.Write(form)
	case name == downloadName:
		serveDownload(w)
	case body == nil:
		http.NotFound(w, r)
	default:
		if name == pageName {
			h.Set("Cache-Control", "private, no-cache")
		} else {
			h.Set("Cache-Control", "public, max-age=31536000")
			s.assetRequests.Add(1)
		}
		h.Set("Content-Type", contentTypes[path.Ext(name)])
		h.Set("Content-Length", strconv.Itoa(len(body)))
		_, _ = w.Write(body)
	}
}
