package readiness

import "time"

// keyTimeout is how long a POP that has its rows waits for the private keys of ordered certificates, for the
// URLs of alerts, and for affinity keys. After that it is ready without them, because its other services work.
const keyTimeout = 10 * time.Second

// awaitsKeys reports whether a living POP has yet to give this one a private key.
// Until then, handshakes for that certificate fail.
func (r *Readiness) awaitsKeys() bool {
	pops := r.db.POPs()
	for name := range r.router.Snapshot().Certs.HoldersOfMissingKeys(r.self) {
		if holder, ok := pops.Get(name); ok && holder.Alive {
			return true
		}
	}
	return false
}
