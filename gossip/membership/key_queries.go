package membership

import (
	"strings"

	"github.com/hashicorp/serf/serf"
)

// hideKeyring takes the keyring from serf, which was created with cfg. Memberlist keeps it, and still encrypts.
// Call it before packets arrive.
//
// Serf answers the queries list-keys, install-key, use-key and remove-key of any member by itself, and has no
// setting against that. An expelled POP is a member until the mesh has switched to the new key.
func hideKeyring(cfg *serf.Config) {
	withoutKeys := *cfg.MemberlistConfig
	withoutKeys.Keyring = nil
	cfg.MemberlistConfig = &withoutKeys
}

// explainKeyQuery replaces the text with which serf logs such a query, because it says that gossip is not
// encrypted. It returns any other text unchanged.
func explainKeyQuery(text string) string {
	if strings.HasSuffix(text, "(encryption not enabled)") {
		return "refused a member's query to list or change the cluster keys"
	}
	return text
}
