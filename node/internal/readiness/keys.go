package readiness

import (
	"time"

	"github.com/edgeproxy/edgeproxy/mesh"
)

// keyTimeout is how long a POP that has its rows waits for the private keys of ordered certificates, for the
// URLs of alerts, and for affinity keys. After that it is ready without them, because its other services work.
const keyTimeout = 10 * time.Second

// awaitsKeys reports whether a living POP has yet to give this one a private key.
// Until then, handshakes for that certificate fail.
func (r *Readiness) awaitsKeys() bool {
	certs, pops := r.router.Snapshot().Certs, r.db.POPs()
	for c := range certs.AllCopies() {
		if _, has := certs.Sealed(mesh.CertKey{Key: c.Key, POP: r.self}); has {
			continue
		}
		if holder, ok := pops.Get(c.POP); ok && holder.Alive {
			return true
		}
	}
	return false
}
