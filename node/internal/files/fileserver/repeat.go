package fileserver

import (
	"maps"
	"net/http"
	"path"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/edgeproxy/edgeproxy/internal/disk"
	"golang.org/x/sys/unix"
)

// The checks of a request take a third of its CPU time. Their result is the same as long as the name leads to the same
// file, at the same real path and in the same directory, and asking the kernel for that is cheaper.

// maxRemembered limits the bytes of the paths of a question and its answer.
const maxRemembered = 1 << 10

// question is what an answer depends on, besides the disk.
type question struct {
	dir, path    string
	isSPA, isPHP bool
}

// answer is a whole file in Memory that has passed the checks. It is immutable.
type answer struct {
	access     *Access
	name, real string // the file's absolute path, with and without links
	dir        disk.FileID
	version    version
	header     http.Header
	checked    time.Time
}

var conditions = []string{"Range", "If-None-Match", "If-Modified-Since", "If-Match", "If-Unmodified-Since"}

// remember notes the answer to a request. The file must be in Memory, and have a reader.
func (d Dir) remember(r *http.Request, file *handle, h http.Header) {
	a := &answer{d.Access, path.Join(d.Path, file.Name()), file.path, file.dir, versionOf(statOf(file.info)), h.Clone(), time.Now()}
	if h["Content-Location"] != nil || len(r.URL.Path)+len(a.name)+len(a.real) > maxRemembered { // NAME can appear beside NAME.html
		return
	}
	m, q := d.Memory, question{d.Path, strings.Clone(r.URL.Path), d.SPA, d.PHP}
	m.mu.Lock()
	defer m.mu.Unlock()
	delete(m.answers, m.files[a.version].asked)
	m.answers[q], m.files[a.version].asked = a, q
}

// repeat returns the remembered answer to a request if that still holds, or else nil.
func (d Dir) repeat(r *http.Request) *http.Response {
	if r.Method != http.MethodGet || r.URL.RawPath != "" || slices.ContainsFunc(conditions, func(name string) bool { return r.Header[name] != nil }) {
		return nil
	}
	a, body := d.Memory.recall(question{d.Path, r.URL.Path, d.SPA, d.PHP})
	if a == nil {
		return nil
	}
	mayHaveHtaccess := d.PHP && time.Since(a.checked) > htaccessInterval
	if a.access != d.Access || mayHaveHtaccess || !a.holds(d.Path) {
		body.Close()
		return nil
	}
	return &http.Response{StatusCode: http.StatusOK, ProtoMajor: 1, ProtoMinor: 1, Header: maps.Clone(a.header), Body: body, ContentLength: a.version.size}
}

func (m *Memory) recall(q question) (*answer, *keptReader) {
	m.mu.Lock()
	defer m.mu.Unlock()
	a := m.answers[q]
	if a == nil {
		return nil, nil
	}
	m.files[a.version].readers.Add(1)
	return a, m.files[a.version].newReader()
}

// holds reports whether the kernel finds what was checked.
func (a *answer) holds(dir string) bool {
	var stat syscall.Stat_t
	hadLinks := a.name != a.real
	if !hadLinks && statWithoutLinks(a.name, &stat) { // such a path is its own real path, so the slow pathOf is not needed
		return versionOf(&stat) == a.version
	}
	if hadLinks && (syscall.Stat(dir, &stat) != nil || versionOf(&stat).FileID != a.dir) {
		return false
	}
	fd, err := locateAt(unix.AT_FDCWD, a.name)
	if err != nil {
		return false
	}
	defer syscall.Close(fd)
	real, _ := pathOf(fd, false) // "" after an error
	return real == a.real && syscall.Fstat(fd, &stat) == nil && versionOf(&stat) == a.version
}
