package main

import (
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"io"
	"os"
	"regexp"
	"strings"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/internal/human"
	"github.com/edgeproxy/edgeproxy/mesh"
)

// maxTrustFile is the number of bytes that --trust and --client-ca read of a file.
const maxTrustFile = 1 << 20

var errLargeFile = errors.New("the file is larger than 1 MiB")

var (
	invisible   = regexp.MustCompile(`\p{Cf}`)
	pemBoundary = regexp.MustCompile(`.*(BEGIN|END) CERTIFICATE.*`)
)

// readTrust replaces the name of a file in --trust by its certificates, because the other POPs lack the file.
func readTrust(set *api.Patch) error {
	if set.Trust == nil || mesh.IsTrustWord(*set.Trust) {
		return nil
	}
	certificates, err := readCertificates(*set.Trust)
	if err == nil {
		_, err = mesh.ParseTrust(certificates)
	}
	if err != nil {
		return usagef("--trust: %v", err)
	}
	set.Trust = &certificates
	return nil
}

// readCertificates returns the certificates of a PEM or DER file as PEM. It leaves out all else, such as a private key.
func readCertificates(name string) (string, error) {
	const kind, remedy = "CERTIFICATE", "give a PEM file with the certificate of the backend's authority, sha256:FINGERPRINT, or any"
	text, err := readPEM(name)
	if err != nil && !errors.Is(err, errLargeFile) { // --trust uses the start of a large file
		return "", fmt.Errorf("%w; %s", err, remedy)
	}
	var all []byte
	for block, rest := pem.Decode([]byte(text)); block != nil; block, rest = pem.Decode(rest) {
		if block.Type == kind {
			all = append(all, pem.EncodeToMemory(block)...)
		}
	}
	if all == nil {
		return "", fmt.Errorf("%s has no certificate; %s", name, remedy)
	}
	return string(all), nil
}

// readPEM returns the text of a file. It converts a certificate in DER to PEM. With errLargeFile it returns the start.
func readPEM(name string) (string, error) {
	f, err := os.Open(name)
	if err != nil {
		return "", fmt.Errorf("cannot open %.200s: %w", name, errors.Unwrap(err))
	}
	defer f.Close()
	data, err := io.ReadAll(io.LimitReader(f, maxTrustFile+1))
	if len(data) > maxTrustFile {
		err = fmt.Errorf("%s: %w", name, errLargeFile)
	}
	if _, err := x509.ParseCertificate(data); err == nil {
		data = pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: data})
	}
	// Package pem silently skips a block with an invisible character, as in two files with byte order marks that were joined.
	text := invisible.ReplaceAllString(human.DecodeFile(string(data)), "")
	for _, line := range pemBoundary.FindAllString(text, -1) {
		if _, err := human.ReadSecret(line); err != nil {
			return "", fmt.Errorf("%s %w", name, err)
		}
	}
	return strings.TrimSpace(text), err
}
