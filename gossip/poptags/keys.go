package poptags

import (
	"crypto/sha256"
	"encoding/base64"
	"slices"
	"strings"
)

// AddKeys adds the tag Keys to the other tags of a POP. ids has the accepted cluster keys, the most important one first.
// If they do not all fit, the tag has the first ones and a digest of all.
func AddKeys(tags map[string]string, ids []string) {
	tags[Keys] = strings.Join(ids, ",")
	for n := len(ids) - 1; n >= 0 && Size(tags) > MaxSize; n-- {
		tags[Keys] = strings.Join(append(ids[:n:n], KeysDigest(ids)), ",")
	}
}

// AcceptsKey reports whether the tags prove that their POP accepts a cluster key. local has the keys that this POP accepts.
func AcceptsKey(tags map[string]string, id string, local []string) bool {
	listed := strings.Split(tags[Keys], ",")
	return slices.Contains(listed, id) || slices.Contains(local, id) && slices.Contains(listed, KeysDigest(local))
}

// KeysDigest returns the shortest value of the tag Keys.
func KeysDigest(ids []string) string {
	sum := sha256.Sum256([]byte(strings.Join(slices.Sorted(slices.Values(ids)), ",")))
	return base64.RawURLEncoding.EncodeToString(sum[:6])
}
