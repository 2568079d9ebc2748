package httpmsg

import "slices"

// This file compares the names of HTTP headers as apps do. CGI, WSGI and PHP read other punctuation, such as
// that of X_Forwarded_For, as a hyphen.

// AddressHeaders are those from which apps and their libraries take the client's address. The POP writes their values.
var AddressHeaders = []string{"X-Forwarded-For", "X-Real-Ip", "Client-Ip", "X-Client-Ip", "X-Cluster-Client-Ip",
	"True-Client-Ip", "Cf-Connecting-Ip", "Fastly-Client-Ip", "Fly-Client-Ip"}

// IsAddressHeader reports whether an app may take a name for one of AddressHeaders.
func IsAddressHeader(name string) bool {
	return slices.ContainsFunc(AddressHeaders, func(known string) bool { return SameName(name, known) })
}

// SameName reports whether an app may take two names for the same header.
func SameName(a, b string) bool {
	same := len(a) == len(b)
	for i := 0; same && i < len(a); i++ {
		same = FoldName(a[i]) == FoldName(b[i])
	}
	return same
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
