package acme

import (
	"cmp"
	"crypto/sha256"
	"fmt"
	"net/url"
	"regexp"
	"slices"
	"strings"
)

// minSecret is the length from which a word of a directory's URL may be a token. Shorter ones, such as "acme", are common in texts.
const minSecret = 8

const hiddenText = "(hidden)"

var (
	urlPattern  = regexp.MustCompile(`https?://[^\s"]*[^\s":,;]`)
	wordPattern = regexp.MustCompile(`[\w-]+`)
)

// reason explains an error for the log, a row or an operator. It hides the EAB key ID, and all of the directory's URL
// but the scheme and the host.
func (c Config) reason(err error) string {
	text := urlPattern.ReplaceAllStringFunc(explain(err), func(link string) string {
		if origin := originOf(link); origin == originOf(c.Directory) {
			return origin
		}
		return link // such as the authority's page about its limits
	})
	for _, secret := range c.secretWords() { // an error page can repeat parts of the request
		text = strings.ReplaceAll(text, secret, hiddenText)
	}
	return text
}

// secretWords returns the words of the EAB key ID and of the directory's URL that may be tokens, escaped or not.
func (c Config) secretWords() []string {
	unescaped, _ := url.PathUnescape(c.Directory) // "" if it fails
	public := originOf(c.Directory) + "/directory"
	words := wordPattern.FindAllString(c.EABKeyID+" "+c.Directory+" "+unescaped, -1)
	return slices.DeleteFunc(words, func(word string) bool { return len(word) < minSecret || strings.Contains(public, word) })
}

// issuerName returns how rows name a directory: by its URL, or by its host and a hash if the URL may have a token.
func issuerName(directory string) string {
	if !strings.ContainsAny(directory, "@?") && len(Config{Directory: directory}.secretWords()) == 0 {
		return directory
	}
	hash := sha256.Sum256([]byte(directory))
	return fmt.Sprintf("%s/%s#%x", originOf(directory), hiddenText, hash[:4])
}

// issuerURL returns the directory to ask about a certificate, given its issuerName or "". A hidden URL is known only
// while the configured directory has the same host.
func (c Config) issuerURL(name string) (directory string, isKnown bool) {
	if strings.Contains(name, hiddenText) {
		return c.Directory, originOf(name) == originOf(c.Directory)
	}
	return cmp.Or(name, c.Directory), true
}

// originOf returns the scheme and the host of a URL, or "" if it is invalid.
func originOf(link string) string {
	u, err := url.Parse(link)
	if err != nil {
		return ""
	}
	return u.Scheme + "://" + u.Host
}
