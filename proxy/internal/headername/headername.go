// Package headername compares the names of HTTP headers as apps do. CGI, WSGI and PHP read other punctuation, such as
// that of X_Forwarded_For, as a hyphen.
package headername

// Same reports whether an app may take two names for the same header.
func Same(a, b string) bool {
	same := len(a) == len(b)
	for i := 0; same && i < len(a); i++ {
		same = Fold(a[i]) == Fold(b[i])
	}
	return same
}

// Fold returns a byte of a header's name in lower case, and all punctuation as a hyphen.
func Fold(c byte) byte {
	switch {
	case 'A' <= c && c <= 'Z':
		return c + 'a' - 'A'
	case (c < 'a' || c > 'z') && (c < '0' || c > '9'):
		return '-'
	}
	return c
}
