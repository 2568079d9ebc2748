//go:build linux

package main

import (
	"encoding/binary"
	"io"
	"net"
	"net/http"
	"strconv"
	"strings"

	"github.com/edgeproxy/edgeproxy/bench/internal/hosts"
)

const (
	appPort   = ":3000"
	frameSize = 16 << 10 // of HTTP/2; the default of gRPC's libraries and of browsers
)

// startHost returns a network namespace with the app, which runs until the process ends.
func startHost() (*hosts.Host, error) {
	host, err := hosts.New("127.0.0.1")
	if err != nil {
		return nil, err
	}
	var ln net.Listener
	err = host.Do(func() (err error) {
		ln, err = net.Listen("tcp4", appPort)
		return err
	})
	if err != nil {
		return nil, err
	}
	mux := http.NewServeMux()
	mux.HandleFunc("/bytes/{size}", sendBytes)
	mux.HandleFunc("/events", sendOneEvent)
	mux.HandleFunc("/grpc/{size}", echoMessages)
	mux.HandleFunc(askPath, allowDomain)
	server := &http.Server{Handler: mux, Protocols: new(http.Protocols), HTTP2: &http.HTTP2Config{MaxReadFrameSize: frameSize}}
	server.Protocols.SetHTTP1(true)
	server.Protocols.SetUnencryptedHTTP2(true)
	go func() { _ = server.Serve(ln) }() // if it fails, so do the clients
	return host, nil
}

// filler is the content of all bodies.
var filler = make([]byte, maxFactor*100<<10)

func sizeOf(r *http.Request) int {
	size, _ := strconv.Atoi(r.PathValue("size"))
	return size
}

// The handlers ignore errors, because the clients notice them.

func sendBytes(w http.ResponseWriter, r *http.Request) {
	_, _ = io.Copy(io.Discard, r.Body)
	w.Header().Set("Content-Type", "application/octet-stream")
	w.Header().Set("Content-Length", r.PathValue("size"))
	_, _ = w.Write(filler[:sizeOf(r)])
}

const askPath = "/allow"

// allowDomain allows the names of domainName.
func allowDomain(w http.ResponseWriter, r *http.Request) {
	if !strings.HasPrefix(r.FormValue("domain"), "shop.") {
		w.WriteHeader(http.StatusNotFound)
	}
}

const event = "data: hello\n\n"

func sendOneEvent(w http.ResponseWriter, r *http.Request) {
	w.Header().Set("Content-Type", "text/event-stream")
	_, _ = io.WriteString(w, event)
	_ = http.NewResponseController(w).Flush()
	<-r.Context().Done()
}

// message returns a message of gRPC.
func message(size int) []byte {
	return append(binary.BigEndian.AppendUint32([]byte{0}, uint32(size)), filler[:size]...)
}

func echoMessages(w http.ResponseWriter, r *http.Request) {
	w.Header().Set("Content-Type", "application/grpc")
	for buffer := message(sizeOf(r)); ; {
		if _, err := io.ReadFull(r.Body, buffer); err != nil {
			break
		}
		_, _ = w.Write(buffer)
		_ = http.NewResponseController(w).Flush()
	}
	w.Header().Set(http.TrailerPrefix+"Grpc-Status", "0")
}
