package mesh

import (
	"fmt"
	"path"
	"slices"
	"strings"

	"github.com/edgeproxy/edgeproxy/mesh/schema"
)

var filesOptions = []schema.Column{
	{Name: "files", Flag: "files", Help: "serve the files of this `directory`, which must be below the setting file_roots of the backend's POP",
		Field: field(convert(anyName, fmt.Sprintf("an absolute path of up to %d bytes", MaxName), parseDirectory), func(b *Backend) *string { return &b.Files })},
	{Name: "spa", Flag: "spa", Help: "with files, respond to a browser's request for a missing page with /index.html, as a single-page app needs", Default: "off",
		Field: field(onOff, func(b *Backend) *bool { return &b.SPA })},
	{Name: "restrict_php", Flag: "php", Help: "with files, the `address` of php-fpm, which runs its scripts: unix:PATH or host:port",
		Field: field(convert(anyName, "unix:PATH or host:port", parsePHP), func(b *Backend) *string { return &b.PHP })},
}

// IsDirectory reports whether every response of the backend is a file. With PHP it is an app in every rule.
func (b *Backend) IsDirectory() bool { return b.Files != "" && b.PHP == "" }

// RunsPHP reports whether the backend is a directory whose scripts run.
func (b *Backend) RunsPHP() bool { return b.Files != "" && b.PHP != "" }

func parsePHP(s string) (string, error) {
	if s == "" {
		return "", nil
	}
	host, port, err := SplitEndpoint(s)
	if err != nil || port == 0 || strings.HasPrefix(host, TLSPrefix) {
		return "", fmt.Errorf("%q is not an address of php-fpm, such as unix:/run/php/php-fpm.sock or 127.0.0.1:9000", clip(s))
	}
	if _, err := parseBackendAddress(host); err != nil {
		return "", err
	}
	return JoinEndpoint(host, fmt.Sprint(port)), nil
}

func parseDirectory(s string) (string, error) {
	switch {
	case s == "":
		return "", nil
	case !path.IsAbs(s) || slices.Contains(strings.Split(s, "/"), ".."):
		return "", fmt.Errorf("%q is not an absolute path without \"..\": give one such as /srv/shop/static", clip(s))
	}
	return path.Clean(s), nil
}
