package proxy

import (
	"crypto/ed25519"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"io"
	"net"
	"os"
	"testing"
	"testing/synctest"
	"time"
)

// pipeConn is a connection without a buffer: a write waits for the reader, as at a full socket.
type pipeConn struct{ net.Conn }

func (pipeConn) CloseWrite() error   { return nil }
func (pipeConn) SetLinger(int) error { return nil }

// tlsPipe returns both ends of a TLS connection after the handshake.
func tlsPipe(t *testing.T) (client *tls.Conn, server *tlsConn) {
	t.Helper()
	public, key, _ := ed25519.GenerateKey(rand.Reader)
	der, err := x509.CreateCertificate(rand.Reader, &x509.Certificate{}, &x509.Certificate{}, public, key)
	if err != nil {
		t.Fatal(err)
	}
	near, far := net.Pipe()
	t.Cleanup(func() { near.Close(); far.Close() })
	plain := &batchConn{connection: pipeConn{near}}
	config := &tls.Config{Certificates: []tls.Certificate{{Certificate: [][]byte{der}, PrivateKey: key}}, SessionTicketsDisabled: true}
	client, server = tls.Client(far, &tls.Config{InsecureSkipVerify: true}), &tlsConn{Conn: tls.Server(plain, config), plain: plain}
	go func() { _ = client.Handshake() }()
	if err := server.Handshake(); err != nil {
		t.Fatal(err)
	}
	return client, server
}

func TestCloseNotifyWaitsForAClientThatPauses(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		client, server := tlsPipe(t)
		time.AfterFunc(time.Minute, func() { _, _ = io.Copy(io.Discard, client) })
		if err := server.CloseWrite(); err != nil {
			t.Error(err)
		}
	})
}

func TestCloseNotifyEndsWithTheSession(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, server := tlsPipe(t)
		time.AfterFunc(time.Minute, func() { _ = server.SetDeadline(pastDeadline) })
		if err := server.CloseWrite(); !errors.Is(err, os.ErrDeadlineExceeded) {
			t.Errorf("%v, want the deadline", err)
		}
	})
}
