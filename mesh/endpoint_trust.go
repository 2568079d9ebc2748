package mesh

import (
	"crypto/sha256"
	"crypto/x509"
	"encoding/hex"
	"errors"
	"fmt"
	"strings"
)

// The values of TransportSpec.Trust besides certificates as PEM, and "" for the public authorities.
const (
	TrustAny          = "any"
	FingerprintPrefix = "sha256:" // 64 hexadecimal digits follow
)

// MaxTrust is the limit for the certificates of one backend, in bytes of PEM.
const MaxTrust = 8 << 10

// Fingerprint returns the value of TransportSpec.Trust that accepts only this certificate.
func Fingerprint(cert *x509.Certificate) string {
	return fmt.Sprintf("%s%x", FingerprintPrefix, sha256.Sum256(cert.Raw))
}

// IsTrustWord reports whether a value is meant as the default, TrustAny or a fingerprint, not as certificates.
func IsTrustWord(value string) bool {
	value = strings.ToLower(strings.TrimSpace(value))
	return value == "" || value == TrustAny || strings.HasPrefix(value, FingerprintPrefix)
}

// ParseTrust validates the option trust. A fingerprint may have capitals and colons, as openssl prints it.
func ParseTrust(value string) (string, error) {
	switch {
	case len(value) > MaxTrust:
		return "", fmt.Errorf("the certificates have %d bytes, at most %d are allowed; give only that of the backend's authority", len(value), MaxTrust)
	case IsTrustWord(value):
		return parseTrustWord(strings.ToLower(strings.TrimSpace(value)))
	case strings.Contains(value, "PRIVATE KEY"):
		return "", errors.New("the text has a private key, which every POP would store; give only the certificate")
	case !x509.NewCertPool().AppendCertsFromPEM([]byte(value)):
		return "", errors.New("found no certificate; give the lines from -----BEGIN CERTIFICATE----- on, sha256:FINGERPRINT, or any")
	}
	return value, nil
}

func parseTrustWord(word string) (string, error) {
	digits, isFingerprint := strings.CutPrefix(word, FingerprintPrefix)
	if !isFingerprint {
		return word, nil
	}
	digits = strings.ReplaceAll(digits, ":", "")
	if sum, err := hex.DecodeString(digits); err != nil || len(sum) != sha256.Size {
		return "", errors.New("a fingerprint is sha256: and 64 hexadecimal digits")
	}
	return FingerprintPrefix + digits, nil
}
