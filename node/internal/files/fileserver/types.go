package fileserver

import (
	"cmp"
	"path"
	"strings"
)

const (
	unknownType = "application/octet-stream"
	utf8        = "; charset=utf-8"
)

// types does not come from the machine, so that all copies of a directory give the same answer.
var types = map[string]string{
	".html": "text/html" + utf8, ".htm": "text/html" + utf8, ".css": "text/css" + utf8,
	".js": "text/javascript" + utf8, ".mjs": "text/javascript" + utf8, ".cjs": "text/javascript" + utf8,
	".txt": "text/plain" + utf8, ".md": "text/markdown" + utf8, ".csv": "text/csv" + utf8, ".ics": "text/calendar" + utf8, ".vtt": "text/vtt" + utf8,

	".json": "application/json", ".map": "application/json", ".webmanifest": "application/manifest+json", ".wasm": "application/wasm",
	".xml": "application/xml", ".xsl": "application/xml", ".xhtml": "application/xhtml+xml", ".rss": "application/rss+xml", ".atom": "application/atom+xml",
	".pdf": "application/pdf", ".zip": "application/zip", ".epub": "application/epub+zip", ".jsonld": "application/ld+json",
	".gltf": "model/gltf+json", ".glb": "model/gltf-binary",

	".png": "image/png", ".jpg": "image/jpeg", ".jpeg": "image/jpeg", ".gif": "image/gif", ".webp": "image/webp", ".avif": "image/avif",
	".svg": "image/svg+xml", ".ico": "image/x-icon", ".bmp": "image/bmp", ".apng": "image/apng", ".jxl": "image/jxl",
	".jfif": "image/jpeg", ".pjpeg": "image/jpeg", ".pjp": "image/jpeg", ".cur": "image/x-icon",

	".woff": "font/woff", ".woff2": "font/woff2", ".ttf": "font/ttf", ".otf": "font/otf", ".eot": "application/vnd.ms-fontobject",

	".mp3": "audio/mpeg", ".m4a": "audio/mp4", ".ogg": "audio/ogg", ".wav": "audio/wav", ".flac": "audio/flac", ".aac": "audio/aac", ".opus": "audio/ogg",
	".mp4": "video/mp4", ".webm": "video/webm", ".mov": "video/quicktime", ".m3u8": "application/vnd.apple.mpegurl", ".ogv": "video/ogg",
}

func contentType(name string) string {
	return cmp.Or(types[strings.ToLower(path.Ext(name))], unknownType)
}
