package membership

import (
	"sync"

	"github.com/hashicorp/memberlist"
)

// maxReportedNonces is the size at which reportedNonces is cleared. A member rarely has more than two entries.
const maxReportedNonces = 4096

// reportedNonces has the greatest nonce with which a node was reported alive at an address. It includes the
// addresses that memberlist has rejected. The zero value is empty, and it is safe for concurrent use.
type reportedNonces struct {
	mu     sync.Mutex
	nonces map[memberlist.Address]string
}

func (r *reportedNonces) add(node memberlist.Address, nonce string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.nonces == nil || len(r.nonces) >= maxReportedNonces {
		r.nonces = map[memberlist.Address]string{} // the next full exchange repeats the reports that matter
	}
	r.nonces[node] = max(r.nonces[node], nonce)
}

// get returns "" if there was no report.
func (r *reportedNonces) get(node memberlist.Address) string {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.nonces[node]
}

// isFormer asks Config.Former about the destination of a packet or a dial.
func (f *filter) isFormer(to memberlist.Address) bool {
	return f.cfg.Former != nil && f.cfg.Former(to.Name, to.Addr, f.reported.get(to))
}
