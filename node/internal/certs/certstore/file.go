package certstore

import (
	"crypto"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/asn1"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"os"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/edgeproxy/edgeproxy/internal/disk"
	"github.com/edgeproxy/edgeproxy/internal/human"
)

const maxFileSize = 1 << 20 // a long chain has 10 KiB

// file is a file with certificates, private keys or both, as last read. It is immutable.
type file struct {
	name   string      // relative to the directory, see printable
	info   os.FileInfo // nil if os.Stat failed
	readAt time.Time
	err    error // why it cannot be used; then it has no content

	certs   []*x509.Certificate
	leaf    *x509.Certificate        // the server's own among certs; nil if there are none
	leafKey string                   // keyID of leaf
	keys    map[string]crypto.Signer // by keyID
	other   string                   // type of a block that is neither, such as "CERTIFICATE REQUEST"
}

// readFile reads the file at path. It returns known, which may be nil, if the file has not changed since.
func readFile(path, name string, known *file, now time.Time) *file {
	info, err := os.Stat(path)
	if known != nil && known.err == nil && isSameFile(info, known.info) && known.readAt.Sub(info.ModTime()) >= stableAge {
		return known
	}
	f := &file{name: name, info: info, readAt: now, keys: map[string]crypto.Signer{}}
	if err == nil {
		err = f.read(path)
	}
	if err != nil {
		return &file{name: name, info: info, err: withoutPath(err)}
	}
	return f
}

// isSameFile reports whether a and b describe the same file without changes in between.
func isSameFile(a, b os.FileInfo) bool {
	return a != nil && b != nil && os.SameFile(a, b) && a.ModTime().Equal(b.ModTime()) && a.Size() == b.Size() && a.Mode() == b.Mode()
}

func (f *file) read(path string) error {
	if !f.info.Mode().IsRegular() {
		return errors.New("the certificate or key path is not a regular file") // opening a pipe would block
	}
	r, err := disk.Open(path)
	if err != nil {
		return err
	}
	defer r.Close()
	b, err := io.ReadAll(io.LimitReader(r, maxFileSize+1))
	if err != nil {
		return err
	}
	if len(b) > maxFileSize {
		return fmt.Errorf("the file is larger than %d bytes, the limit for a certificate or key file", maxFileSize)
	}
	if f.addCertificate(b) == nil || f.addKey(b) == nil { // DER
		return nil
	}
	return f.parsePEM(human.DecodeFile(string(b)))
}

// pemBlock matches a block wherever it stands. Package pem silently skips a block after a byte order mark,
// an indented one, and two that have no line break between them.
var pemBlock = regexp.MustCompile(`-----BEGIN ([A-Z0-9 ]+)-----([^-]*)-----END [A-Z0-9 ]+-----`)

// parsePEM adds the blocks of a text. It returns an error if one is incomplete, as after a partial write.
func (f *file) parsePEM(text string) error {
	if strings.Contains(text, "BEGIN ENCRYPTED PRIVATE KEY") || strings.Contains(text, "Proc-Type: 4,ENCRYPTED") {
		return errors.New("the private key has a passphrase: remove the passphrase (openssl pkey -in OLD -out NEW)")
	}
	blocks := pemBlock.FindAllStringSubmatch(text, -1)
	if begun := strings.Count(text, "-----BEGIN "); begun != len(blocks) || begun == 0 {
		return fmt.Errorf("the file is incomplete or not PEM: %d of %d blocks are complete", len(blocks), begun)
	}
	for i, block := range blocks {
		kind := block[1]
		der, err := base64.StdEncoding.DecodeString(strings.Join(strings.Fields(block[2]), ""))
		switch {
		case err != nil:
		case kind == "CERTIFICATE":
			if err = f.addCertificate(der); err != nil && f.leaf != nil && len(namesOf(f.leaf)) > 0 {
				f.certs, err = append(f.certs, &x509.Certificate{Raw: der}), nil // clients may read what Go does not
			}
		case strings.HasSuffix(kind, "PRIVATE KEY"):
			err = f.addKey(der)
		default:
			f.other = kind
		}
		if err != nil {
			return fmt.Errorf("PEM block %d (%s) is invalid: %w", i+1, kind, err)
		}
	}
	return nil
}

// addCertificate adds a certificate. The leaf is the first with a name, or else the first that is no CA's.
func (f *file) addCertificate(der []byte) error {
	c, err := x509.ParseCertificate(der)
	if err != nil {
		return err
	}
	f.certs = append(f.certs, c)
	if f.leaf == nil || isBetterLeaf(c, f.leaf) {
		f.leaf, f.leafKey = c, keyID(c.PublicKey)
	}
	return nil
}

func isBetterLeaf(c, leaf *x509.Certificate) bool {
	replacesAuthority := leaf.IsCA && !c.IsCA
	hasName := len(namesOf(c)) > 0
	return len(namesOf(leaf)) == 0 && (hasName || replacesAuthority)
}

// namesOf returns the DNS names of a certificate, or its IP addresses if it has none.
func namesOf(c *x509.Certificate) []string {
	names := slices.Clone(c.DNSNames)
	if len(names) == 0 {
		for _, ip := range c.IPAddresses {
			names = append(names, ip.String())
		}
	}
	return names
}

func (f *file) addKey(der []byte) error {
	key, err := x509.ParsePKCS8PrivateKey(der)
	if err != nil && isPKCS8(der) {
		return fmt.Errorf("the private key is not an RSA, ECDSA, Ed25519 or ML-DSA key in a supported form: %w", err)
	}
	if err != nil {
		key, err = x509.ParsePKCS1PrivateKey(der)
	}
	if err != nil {
		key, err = x509.ParseECPrivateKey(der)
	}
	signer, ok := key.(crypto.Signer)
	if err != nil || !ok {
		return errors.New("the private key is not an RSA, ECDSA, Ed25519 or ML-DSA key in PKCS #8, PKCS #1 or SEC 1")
	}
	f.keys[keyID(signer.Public())] = signer
	return nil
}

// isPKCS8 reports whether der has the outer structure of a key in PKCS #8, of any algorithm.
func isPKCS8(der []byte) bool {
	var key struct {
		Version    int
		Algorithm  pkix.AlgorithmIdentifier
		PrivateKey []byte
	}
	_, err := asn1.Unmarshal(der, &key)
	return err == nil
}

// keyID returns a text that is the same for equal public keys.
func keyID(key crypto.PublicKey) string {
	der, _ := x509.MarshalPKIXPublicKey(key) // fails only for algorithms that no private key here has
	return string(der)
}

// withoutPath removes the path from an error that is shown beside it.
func withoutPath(err error) error {
	if errors.Is(err, os.ErrPermission) {
		return errors.New("permission denied: give the POP's user read access to the file and its parent directories, or copy the file")
	}
	if path, ok := errors.AsType[*os.PathError](err); ok {
		return fmt.Errorf("cannot %s the file of a certificate or key: %w", path.Op, path.Err)
	}
	return err
}
