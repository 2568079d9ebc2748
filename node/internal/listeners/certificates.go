package listeners

import (
	"slices"
	"strings"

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
		prefix := extent(missing, s)
		switch {
		case len(missing) == 0:
		case s.Cert == mesh.SourceACME:
			faults.add(s.App, p.addr, prefix+orderState(snap, s, missing))
		case l.cfg.CertDir == "":
			faults.add(s.App, p.addr, "there are no certificates: set EDGEPROXY_CERT_DIR to a directory with certificate files")
		default:
			faults.add(s.App, p.addr, prefix+"EDGEPROXY_CERT_DIR has no certificate for "+summarize(missing))
		}
	}
}

// orderState returns why a service whose certificate is ordered has none for some names. The warning about the
// order has its reason.
func orderState(snap *mesh.Snapshot, s mesh.Service, missing []string) string {
	names := slices.DeleteFunc(slices.Clone(s.SNI), func(name string) bool { return name == "*" })
	if len(names) == 0 {
		return "cannot order a certificate for *: give the host names in sni"
	}
	text := "no certificate for " + summarize(missing)
	if slices.ContainsFunc(snap.Certs, func(c mesh.Cert) bool { return c.ID == mesh.CertID(names) && c.Problem != "" }) {
		return text + ": the order has failed"
	}
	return text + BeingOrdered
}

// BeingOrdered ends the text of a fault that needs no action.
const BeingOrdered = " yet: it is being ordered"

// extent returns the beginning of a fault about these names of a service.
func extent(names []string, s mesh.Service) string {
	if len(names) < len(s.SNI) {
		return mesh.InPart
	}
	return ""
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
