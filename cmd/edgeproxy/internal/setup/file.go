package setup

import (
	_ "embed"
	"errors"
	"io/fs"
	"os"
	"os/user"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"syscall"

	"github.com/edgeproxy/edgeproxy/internal/disk"
)

// Template is the configuration file of a new POP: comments, and settings that are not set.
//
//go:embed edgeproxy.yaml
var Template string

// Value is a setting of the configuration file.
type Value struct{ Key, Text string }

// Fill sets values in a configuration file and keeps everything else that is there. An
// empty text removes nothing and sets nothing.
func Fill(file string, values []Value) string {
	for _, v := range values {
		if v.Text == "" {
			continue
		}
		line := v.Key + ": " + yamlText(v.Text)
		at := settingLine(v.Key, "").FindStringIndex(file)
		if at == nil {
			at = settingLine(v.Key, "#").FindStringIndex(file)
		}
		if at == nil {
			if file != "" && !strings.HasSuffix(file, "\n") {
				file += "\n"
			}
			file += line + "\n"
			continue
		}
		file = file[:at[0]] + line + file[at[1]:]
	}
	return file
}

// settingLine matches the line of a setting, without its end.
func settingLine(key, before string) *regexp.Regexp {
	return regexp.MustCompile(`(?m)^` + before + regexp.QuoteMeta(key) + `[ \t]*:[^\r\n]*`)
}

var plainText = regexp.MustCompile(`^[A-Za-z0-9][A-Za-z0-9._:/,+-]*$`)

// yamlText returns the text as a YAML value, in quotes if it needs them.
func yamlText(text string) string {
	if plainText.MatchString(text) {
		return text
	}
	return strconv.Quote(text)
}

// CheckWritable returns an error that wraps fs.ErrPermission if this user cannot create the file.
func CheckWritable(file string) error {
	const writable = 2 // W_OK
	dir := filepath.Dir(file)
	err := syscall.Access(dir, writable)
	if errors.Is(err, fs.ErrNotExist) && dir != file {
		return CheckWritable(dir)
	}
	if err != nil {
		return &fs.PathError{Op: "write to", Path: dir, Err: err}
	}
	return nil
}

// writeFile replaces a file atomically. Only root and the service can read it, or only its owner
// if there is no user edgeproxy.
func writeFile(path, content string) error {
	return disk.ReplaceFile(path, func(f *os.File) error {
		if _, err := f.WriteString(content); err != nil {
			return err
		}
		gid, found := serviceGroup()
		if !found {
			return nil
		}
		if err := f.Chown(-1, gid); err != nil {
			return err
		}
		return f.Chmod(0o640)
	})
}

// serviceGroup returns the group that the service runs in, if this process may use it.
func serviceGroup() (gid int, found bool) {
	group, err := user.LookupGroup("edgeproxy")
	if err != nil || os.Geteuid() != 0 {
		return 0, false
	}
	gid, err = strconv.Atoi(group.Gid)
	return gid, err == nil
}
