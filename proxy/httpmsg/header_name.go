package httpmsg

// This file compares the names of HTTP headers as apps do. CGI, WSGI and PHP read other punctuation, such as
// that of X_Forwarded_For, as a hyphen.

// SameName reports whether an app may take two names for the same header.
func SameName(a, b string) bool {
	same := len(a) == len(b)
	for i := 0; same && i < len(a); i++ {
		same = FoldName(a[i]) == FoldName(b[i])
	}
	return same
}

// NameBeginsWith is SameName for the beginning of a name.
func NameBeginsWith(name, prefix string) bool {
	return len(name) >= len(prefix) && SameName(name[:len(prefix)], prefix)
}

// FoldName returns a byte of a header's name in lower case, and all punctuation as a hyphen.
func FoldName(c byte) byte {
	switch {
	case 'A' <= c && c <= 'Z':
		return c + 'a' - 'A'
	case (c < 'a' || c > 'z') && (c < '0' || c > '9'):
		return '-'
	}
	return c
}
