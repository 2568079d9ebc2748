package config

import (
	"crypto/rand"
	"encoding/hex"
	"strings"
)

const (
	maxLength   = 63 // as for the setting node_id
	randomBytes = 4
	maxBase     = maxLength - len("-") - 2*randomBytes
)

// GeneratePOPName returns base with a random suffix. It shortens a base that leaves no room for the suffix.
func GeneratePOPName(base string) string {
	var random [randomBytes]byte
	rand.Read(random[:])
	return prefix(base) + hex.EncodeToString(random[:])
}

// POPNameHasBase reports whether name is base itself, or a result of GeneratePOPName(base).
func POPNameHasBase(name, base string) bool {
	suffix, found := strings.CutPrefix(name, prefix(base))
	random, err := hex.DecodeString(suffix)
	isGenerated := found && err == nil && len(random) == randomBytes
	return name == base || isGenerated
}

func prefix(base string) string { return base[:min(len(base), maxBase)] + "-" }
