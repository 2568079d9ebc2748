package certstore

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"
	"unicode/utf8"

	"github.com/edgeproxy/edgeproxy/internal/disk"
)

// extensions are those of the files that are read. The last two are for HAProxy's name.pem.rsa.
var extensions = []string{".pem", ".crt", ".cer", ".cert", ".der", ".key", ".rsa", ".ecdsa"}

// finder finds the certificates in a directory. It reads only files that are new or have changed.
type finder struct {
	database string // path of the POP's database, or ""

	known   map[string]*file // from the last search, by name
	others  []*file          // files with another extension, without those in subdirectories
	watch   *disk.Watch      // gets each path before it is read; may be nil
	readErr error            // of a system call in the last search; it may pass without a change of the files
}

// find returns the certificates in dir and its direct subdirectories, and the files that cannot be used.
func (x *finder) find(dir string, now time.Time) ([]candidate, error) {
	read := map[string]*file{}
	x.others, x.readErr = nil, nil
	all, subdirs, err := x.findIn(dir, "", read, now)
	if err != nil {
		return nil, err
	}
	for _, subdir := range subdirs {
		found, _, err := x.findIn(dir, subdir, read, now)
		if err != nil {
			x.readErr = err
			found = []candidate{{file: printable(subdir), err: withoutPath(err)}}
		}
		all = append(all, found...)
	}
	x.known = read
	return append(all, x.misnamed(all, now)...), nil
}

// misnamed returns the files that are ignored for their extension although only they have a certificate
// for a name. Backups and temporary files are not among them.
func (x *finder) misnamed(found []candidate, now time.Time) (all []candidate) {
	for _, f := range x.others {
		if f.leaf == nil || len(namesOf(f.leaf)) == 0 || now.Sub(f.info.ModTime()) < stableAge {
			continue
		}
		hasName := func(c candidate) bool {
			return c.cert.Leaf != nil && slices.Contains(namesOf(c.cert.Leaf), namesOf(f.leaf)[0])
		}
		if !slices.ContainsFunc(found, hasName) {
			all = append(all, candidate{file: f.name, err: errExtension})
		}
	}
	return all
}

// readOther is readFile for a file that need not have certificates. It is not read again after an error.
func readOther(path, name string, known *file, now time.Time) *file {
	f := readFile(path, name, known, now)
	if f.err != nil {
		return &file{name: name, info: f.info, readAt: now}
	}
	return f
}

// findIn returns the candidates and the subdirectories of one directory, and adds its files to read.
func (x *finder) findIn(dir, subdir string, read map[string]*file, now time.Time) (found []candidate, subdirs []string, err error) {
	x.watch.Add(filepath.Join(dir, subdir))
	entries, err := os.ReadDir(filepath.Join(dir, subdir))
	if err != nil {
		return nil, nil, err
	}
	var files []*file
	var archives []candidate
	for _, e := range entries {
		path, name := filepath.Join(dir, subdir, e.Name()), printable(filepath.Join(subdir, e.Name()))
		switch ext := strings.ToLower(filepath.Ext(path)); {
		case strings.HasPrefix(e.Name(), "."), e.Name() == "lost+found", x.isOwnFile(path):
		case e.IsDir() || e.Type()&os.ModeSymlink != 0 && isDir(path):
			subdirs = append(subdirs, e.Name())
		case slices.Contains(extensions, ext):
			x.watch.Add(path)
			read[name] = readFile(path, name, x.known[name], now)
			files = append(files, read[name])
			if errno, ok := errors.AsType[syscall.Errno](read[name].err); ok {
				x.readErr = &os.PathError{Op: "read", Path: path, Err: errno}
			}
		case ext == ".pfx" || ext == ".p12":
			archives = append(archives, candidate{file: name, err: errPKCS12})
		case subdir == "":
			x.watch.Add(path)
			read[name] = readOther(path, name, x.known[name], now)
			x.others = append(x.others, read[name])
		}
	}
	if len(files) == 0 { // otherwise the archives are probably copies for other programs
		return archives, subdirs, nil
	}
	return matchFiles(files), subdirs, nil
}

// isOwnFile reports whether the POP keeps this file beside its database, as it does its own key.
func (x *finder) isOwnFile(path string) bool {
	if x.database == "" || !strings.HasPrefix(filepath.Base(path), filepath.Base(x.database)+".") {
		return false
	}
	dir, err := os.Stat(filepath.Dir(path))
	databaseDir, databaseErr := os.Stat(filepath.Dir(x.database))
	return err == nil && databaseErr == nil && os.SameFile(dir, databaseDir)
}

func isDir(path string) bool {
	info, err := os.Stat(path)
	return err == nil && info.IsDir()
}

// printable returns a file's name, quoted if it is not UTF-8: JSON and metrics allow nothing else.
func printable(name string) string {
	if utf8.ValidString(name) {
		return name
	}
	return strconv.Quote(name)
}
