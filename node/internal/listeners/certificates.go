package listeners

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/edgeproxy/edgeproxy/internal/human"
	"github.com/edgeproxy/edgeproxy/mesh"
)

// addMissingCertificates adds a fault for each service whose TLS cannot be terminated.
func (l *Listeners) addMissingCertificates(snap *mesh.Snapshot, p plannedListener, faults *faultList) {
	for _, s := range p.services {
		if s.Mode != mesh.TLSTerminate || s.Cert == mesh.SourceSelfSigned {
			continue
		}
		var missing []string
		for _, name := range s.SNI {
			if !l.cfg.Certificates.Has(name) {
				missing = append(missing, name)
			}
		}
		if len(missing) > 0 {
			faults.addFault(l.certificateFault(snap, s, p.addr, missing))
		}
	}
}

// certificateFault returns the fault of a service that has no certificate for some of its names.
func (l *Listeners) certificateFault(snap *mesh.Snapshot, s mesh.Service, addr string, missing []string) mesh.Fault {
	var text, advice string
	if OrderedNames(missing) > 0 {
		advice = "give the service --cert acme, or "
	}
	kind, isPartial := mesh.FaultNoCertificate, len(missing) < len(s.SNI)
	switch {
	case s.Cert == mesh.SourceACME:
		kind, text = orderState(snap, s, missing)
	case l.cfg.CertDir == "":
		text, isPartial = "there are no certificates: "+advice+"set EDGEPROXY_CERT_DIR to a directory with certificate files", false
	default:
		text = "EDGEPROXY_CERT_DIR has no certificate for " + human.List(missing, 1) + ": " + advice + "add one"
	}
	f := namesFault(s.App, addr, text, isPartial)
	f.Kind = kind
	return f
}

// orderState returns why a service whose certificate is ordered has none for some names. The warning about the
// order has its reason.
func orderState(snap *mesh.Snapshot, s mesh.Service, missing []string) (mesh.FaultKind, string) {
	if OrderedNames(s.SNI) == 0 {
		return mesh.FaultNoCertificate, "cannot order a certificate for *: give the host names in sni"
	}
	text := "no certificate for " + human.List(missing, 1)
	if OrderRow(snap, s.SNI).Problem != "" {
		return mesh.FaultOrderFailed, text + ": the order has failed"
	}
	return mesh.FaultOrderPending, text + " yet: it is being ordered"
}

// faultLag is the time in which each POP loads a new certificate and reports the end of its fault.
const faultLag = 5 * time.Second

// OrderRow returns the row of the ordered certificate for a service's names, or the zero value.
func OrderRow(snap *mesh.Snapshot, sni []string) (row mesh.Cert) {
	if found := snap.Certs.Get(slices.DeleteFunc(slices.Clone(sni), func(name string) bool { return name == "*" })...); found != nil {
		row = *found
	}
	return row
}

// IsOutdated reports whether a fault of any POP is about a certificate that has just been issued. now is mesh time.
func IsOutdated(f mesh.Fault, snap *mesh.Snapshot, now time.Time) bool {
	if !f.Kind.IsAboutOrder() {
		return false
	}
	row := OrderRow(snap, snap.Service(f.App).SNI)
	return row.Chain != "" && row.Problem == "" && now.Sub(row.Ended).Abs() < faultLag
}

// AwaitsFirstCertificate reports whether a fault is about the order for a service, none of whose names has been issued yet.
func AwaitsFirstCertificate(f mesh.Fault, snap *mesh.Snapshot) bool {
	if !f.Kind.IsAboutOrder() {
		return false
	}
	names := snap.Service(f.App).SNI
	isOfService := func(name string) bool { return slices.Contains(names, name) }
	for c := range snap.Certs.All() {
		if c.Chain != "" && slices.ContainsFunc(c.Names, isOfService) {
			return false
		}
	}
	return true
}

// MaxOrderedNames is the number of names that Let's Encrypt, ZeroSSL and Google put into one certificate.
const MaxOrderedNames = 100

// OrderedNames returns the number of names in a service's ordered certificate. * is not among them, nor are the
// names that a wildcard of the service covers.
func OrderedNames(sni []string) (n int) {
	for _, name := range sni {
		first, parent, _ := strings.Cut(name, ".")
		if name != "*" && (first == "*" || !slices.Contains(sni, "*."+parent)) {
			n++
		}
	}
	return n
}

// TooManyNames returns what to say of a service that has more than MaxOrderedNames.
func TooManyNames(sni []string) string {
	return fmt.Sprintf("has %d names, but a certificate of Let's Encrypt takes %d; use a wildcard, --on-demand-tls for customers' domains, "+
		"or move names to a full copy of the service (a new service has none of its routes, passwords and client rules)", OrderedNames(sni), MaxOrderedNames)
}
