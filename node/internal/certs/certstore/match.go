package certstore

import (
	"bytes"
	"cmp"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
)

var (
	errNoName    = errors.New("the certificate has no DNS name or IP address (subjectAltName), so no client would accept it")
	errOnlyKey   = errors.New("the private key has no certificate: put its certificate into the same directory")
	errExtension = errors.New("the certificate file is ignored because of its name, which has the wrong extension: rename the file to end in .pem, or remove it")
	errPKCS12    = errors.New("PKCS #12 is not supported: convert the file to PEM (openssl pkcs12 -nodes -in OLD -out NEW.pem)")
)

// candidate is a certificate with its chain and key, or a file that cannot be used.
type candidate struct {
	file    string
	keyFile *file           // nil if the key is missing
	cert    tls.Certificate // only Leaf, or nothing, if err is set
	length  int             // number of certificates in the file
	err     error
}

// directory is the content of the files in one directory.
type directory struct {
	byName      map[string]*file
	byKey       map[string]*file               // files with a private key, by keyID
	authorities map[string][]*x509.Certificate // intermediate certificates, by subject
	claimed     map[string]bool                // names of the files and IDs of the keys that belong to a certificate
}

// matchFiles finds the key and the chain of each certificate among the files of one directory. It goes by
// their content. Their names only help to explain an error.
func matchFiles(files []*file) (all []candidate) {
	d := directory{map[string]*file{}, map[string]*file{}, map[string][]*x509.Certificate{}, map[string]bool{}}
	for _, f := range files {
		d.add(f)
	}
	for _, f := range files {
		if f.leaf != nil && !d.isAuthority(f) || f.leaf == nil && !isKeyFile(f) && f.other != "DH PARAMETERS" {
			all = append(all, d.match(f))
		}
	}
	for _, f := range files {
		if f.leaf == nil && isKeyFile(f) && !d.isClaimed(f) {
			all = append(all, candidate{file: f.name, err: cmp.Or(f.err, errOnlyKey)})
		}
	}
	return all
}

func (d directory) add(f *file) {
	d.byName[f.name] = f
	for id := range f.keys {
		d.byKey[id] = f
	}
	for _, c := range f.certs {
		if c.IsCA && !bytes.Equal(c.RawSubject, c.RawIssuer) {
			d.authorities[string(c.RawSubject)] = append(d.authorities[string(c.RawSubject)], c)
		}
	}
}

// isKeyFile reports whether a file without a certificate is meant to have none.
func isKeyFile(f *file) bool {
	name := strings.ToLower(f.name)
	return strings.HasSuffix(name, ".key") || strings.HasSuffix(name, "key.pem") || len(f.keys) > 0 && !strings.HasSuffix(name, ".crt")
}

// isAuthority reports whether a file has only certificates of CAs, such as chain.pem and ca.crt.
func (d directory) isAuthority(f *file) bool {
	return f.leaf.IsCA && len(namesOf(f.leaf)) == 0 && len(f.keys) == 0 && d.byKey[f.leafKey] == nil
}

func (d directory) isClaimed(f *file) bool {
	for id := range f.keys {
		if d.claimed[id] {
			return true
		}
	}
	return d.claimed[f.name]
}

// match returns the candidate of a file that should have a server's certificate.
func (d directory) match(f *file) candidate {
	c := candidate{file: f.name, cert: tls.Certificate{Leaf: f.leaf}, length: len(f.certs)}
	expected := d.expectedKeyFile(f)
	keyFile := d.byKey[f.leafKey]
	if expected != nil && expected.keys[f.leafKey] != nil {
		keyFile = expected
	}
	if d.claimed[f.leafKey] = true; keyFile == nil && expected != nil {
		d.claimed[expected.name] = true // one problem is enough
	}
	switch {
	case f.err != nil:
		c.err = f.err
	case f.leaf == nil:
		c.err = fmt.Errorf("the file has no certificate, only a %s", cmp.Or(f.other, "PRIVATE KEY"))
	case len(namesOf(f.leaf)) == 0:
		c.err = errNoName
	case keyFile != nil:
		c.keyFile, c.cert.PrivateKey, c.cert.Certificate = keyFile, keyFile.keys[f.leafKey], d.chain(f)
	case expected != nil && expected.err != nil:
		c.err = fmt.Errorf("cannot use key file %s: %w", expected.name, expected.err)
	case expected != nil && len(expected.keys) > 0:
		c.err = fmt.Errorf("private key does not match: %s has the key of another certificate", expected.name)
	default:
		c.err = fmt.Errorf("no private key in %s or in its directory: put the key into the same directory", f.name)
	}
	return c
}

// expectedKeyFile returns the file in which tools put the key of a certificate, or nil if there is none.
func (d directory) expectedKeyFile(f *file) *file {
	if f.leaf != nil && len(f.keys) > 0 {
		return f
	}
	dir, base := filepath.Dir(f.name), strings.TrimSuffix(f.name, filepath.Ext(f.name))
	acmeSh := strings.TrimSuffix(dir, "_ecc") + ".key"
	for _, name := range []string{base + ".key", f.name + ".key", base + "-key.pem", filepath.Join(dir, "privkey.pem"), filepath.Join(dir, "key.pem"), filepath.Join(dir, acmeSh)} {
		if found := d.byName[name]; found != nil && found != f {
			return found
		}
	}
	return nil
}

// chain returns a file's certificates, each followed by its issuer, and then those that issued none of them.
// If the file has only the leaf, the issuers come from the other files.
func (d directory) chain(f *file) (chain [][]byte) {
	add := func(c *x509.Certificate) bool {
		isNew := !slices.ContainsFunc(chain, func(der []byte) bool { return bytes.Equal(der, c.Raw) })
		if isNew {
			chain = append(chain, c.Raw)
		}
		return isNew
	}
	for c := f.leaf; c != nil && add(c); {
		if len(f.certs) > 1 {
			c = issuerOf(c, f.certs)
		} else {
			c = issuerOf(c, d.authorities[string(c.RawIssuer)])
		}
	}
	for _, c := range f.certs {
		add(c)
	}
	return chain
}

// issuerOf returns the first certificate with the name and the key identifier of c's issuer, or nil.
func issuerOf(c *x509.Certificate, among []*x509.Certificate) *x509.Certificate {
	for _, issuer := range among {
		if bytes.Equal(issuer.RawSubject, c.RawIssuer) && (c.AuthorityKeyId == nil || issuer.SubjectKeyId == nil || bytes.Equal(issuer.SubjectKeyId, c.AuthorityKeyId)) {
			return issuer
		}
	}
	return nil
}

// withoutCopies removes the candidates whose certificate another file has with a longer chain. A broken file
// counts with its previous certificate from inUse.
func withoutCopies(all []candidate, inUse map[string]*pair) []candidate {
	rank := func(c candidate) (leaf *x509.Certificate, rank int) {
		leaf, rank = c.cert.Leaf, 2*c.length
		if p := inUse[c.file]; leaf == nil && p != nil && p.active != nil {
			leaf, rank, c.err = p.active.cert.Leaf, 2*len(p.active.cert.Certificate), nil
		}
		if strings.HasPrefix(filepath.Base(c.file), "fullchain") {
			rank++
		}
		if c.err == nil {
			rank += maxFileSize // more than any length
		}
		return leaf, rank
	}
	best := map[string]int{} // by signature
	for _, c := range all {
		if leaf, n := rank(c); leaf != nil {
			best[string(leaf.Signature)] = max(best[string(leaf.Signature)], n)
		}
	}
	return slices.DeleteFunc(all, func(c candidate) bool {
		leaf, n := rank(c)
		return leaf != nil && n < best[string(leaf.Signature)]
	})
}
