package mesh

import (
	"fmt"
	"path"
	"slices"
	"strings"

	"github.com/edgeproxy/edgeproxy/internal/schema"
)

var filesOptions = []schema.Column{
	{Name: "files", Flag: "files", Help: "serve the files of this `directory`, which must be below the setting file_roots of the backend's POP",
		Field: field(convert(anyName, fmt.Sprintf("an absolute path of up to %d bytes", MaxName), parseDirectory), func(b *Backend) *string { return &b.Files })},
	{Name: "spa", Flag: "spa", Help: "with files, answer a browser's request for a missing page with /index.html, as a single-page app needs", Default: "off",
		Field: field(onOff, func(b *Backend) *bool { return &b.SPA })},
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
