package acme

import (
	"encoding/json"
	"errors"
	"slices"
	"strings"

	"github.com/edgeproxy/edgeproxy/crdt"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/mholt/acmez/v3/acme"
)

// rowReserve is the size of a replicated row without its names, chain and challenges, in bytes, rounded up.
const rowReserve = maxProblem + 512

var errRowFull = errors.New("the host names and their certificate fill the 32 KiB of a replicated row, " +
	"so other POPs may not get the certificate or its challenges: use a wildcard, or move names to a copy of the service")

// check is a name that the authority has to check, with the chosen challenge.
type check struct {
	authz     acme.Authorization
	challenge acme.Challenge
}

func (c check) forRow() mesh.Challenge {
	proof := c.challenge.KeyAuthorization
	if c.challenge.Type == acme.ChallengeTypeDNS01 {
		proof = c.challenge.DNS01KeyAuthorization()
	}
	return mesh.Challenge{Type: c.challenge.Type, Name: c.challenge.Identifier.Value, Token: c.challenge.Token, Proof: proof}
}

// roomIn returns the bytes that a row has left for challenges. A row that is too large is not replicated.
func roomIn(row mesh.Cert) int {
	return crdt.MaxRecord - rowReserve - len(strings.Join(row.Names, ",")) - len(row.Chain)
}

// splitChecks returns batches whose challenges fit into room. Without any room there is one batch, because
// this POP can still answer the authority itself.
func splitChecks(checks []check, room int) [][]check {
	largest := 1
	for _, c := range checks {
		text, _ := json.Marshal(c.forRow()) // it has only strings
		largest = max(largest, len(text)+len(","))
	}
	size := room / largest
	if room < 0 {
		size = len(checks)
	}
	return slices.Collect(slices.Chunk(checks, max(size, 1)))
}
