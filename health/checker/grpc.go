package checker

import (
	"bytes"
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"

	"github.com/edgeproxy/edgeproxy/mesh"
)

// The request and the response of grpc.health.v1.Health/Check each have one field, so they need no library.
const (
	grpcPath         = "/grpc.health.v1.Health/Check"
	grpcPrefixBytes  = 5    // before a message: a flag for compression, and the length
	grpcServiceField = 0x0a // field 1 of the request, a string
	grpcStatusField  = 0x08 // field 1 of the response, a number
	maxGRPCBytes     = 4 << 10
)

// Names of the statuses in a response, and of the codes with which a call fails.
var (
	servingStatuses = map[byte]string{0: "UNKNOWN", 2: "NOT_SERVING", 3: "SERVICE_UNKNOWN"}
	grpcCodes       = map[string]string{
		"5":  "NOT_FOUND: the health service does not know the name in service=",
		"12": "UNIMPLEMENTED: the server has no gRPC health service",
	}
)

// checkGRPC returns nil if the backend's health service answers SERVING.
func (c *Checker) checkGRPC(ctx context.Context, t Target) error {
	resp, err := c.send(ctx, t, newGRPCRequest(t.host(), t.Check))
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(io.LimitReader(resp.Body, maxGRPCBytes))
	switch code := cmp.Or(resp.Trailer.Get("Grpc-Status"), resp.Header.Get("Grpc-Status")); {
	case err != nil:
		return err
	case resp.StatusCode != http.StatusOK:
		return fmt.Errorf("%w %d", errStatus, resp.StatusCode)
	case code != "" && code != "0":
		return fmt.Errorf("%w %s", errStatus, cmp.Or(grpcCodes[code], fmt.Sprintf("%.8q of gRPC", code)))
	case code == "" || len(body) < grpcPrefixBytes || body[0] != 0:
		return errors.New("the response is not from a gRPC health service")
	}
	return servingError(body[grpcPrefixBytes:])
}

func newGRPCRequest(host string, check mesh.Check) *http.Request {
	message := append(binary.AppendUvarint([]byte{grpcServiceField}, uint64(len(check.Service))), check.Service...)
	body := append(binary.BigEndian.AppendUint32([]byte{0}, uint32(len(message))), message...)
	u := &url.URL{Scheme: "http", Host: host, Path: grpcPath}
	if check.Kind == mesh.CheckGRPCS {
		u.Scheme = "https"
	}
	header := http.Header{"User-Agent": {"edgeproxy-health"}, "Content-Type": {"application/grpc"}, "Te": {"trailers"}}
	return &http.Request{Method: http.MethodPost, URL: u, Header: header, Body: io.NopCloser(bytes.NewReader(body)), ContentLength: int64(len(body))}
}

// servingError returns nil if a response has the status SERVING.
func servingError(message []byte) error {
	const serving = 1
	var status byte // a message leaves out a field that is 0
	if len(message) >= 2 && message[0] == grpcStatusField {
		status = message[1]
	}
	if status == serving {
		return nil
	}
	return fmt.Errorf("%w %s", errStatus, cmp.Or(servingStatuses[status], fmt.Sprint(status)))
}
