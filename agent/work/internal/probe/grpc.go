// This file implements gRPC health checks.

package probe

import (
	"bytes"
	"cmp"
	"context"
	"encoding/binary"
	"fmt"
	"io"
	"net/http"
	"net/url"

	"github.com/cluster/cluster/cluster"
)

// probeGRPC calls grpc.health.v1.Health/Check. This is the only gRPC call that a node makes, so it
// is encoded by hand.
func probeGRPC(ctx context.Context, c cluster.Check, address string) error {
	scheme := "http"
	if c.GRPCUseTLS {
		scheme = "https"
	}
	request, err := http.NewRequestWithContext(ctx, http.MethodPost, scheme+"://"+address+"/grpc.health.v1.Health/Check",
		bytes.NewReader(encodeHealthRequest(c.GRPCService)))
	if err != nil {
		return err
	}
	request.Header.Set("Content-Type", "application/grpc")
	request.Header.Set("Te", "trailers")
	response, err := transportFor(c).RoundTrip(request)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	const limit = 1 << 10
	resp, err := io.ReadAll(io.LimitReader(response.Body, limit))
	if err != nil {
		return err
	}
	if response.StatusCode != http.StatusOK {
		return fmt.Errorf("not a gRPC response: got %s", response.Status)
	}
	metadata := func(key string) string { return cmp.Or(response.Trailer.Get(key), response.Header.Get(key)) }
	switch code := metadata("Grpc-Status"); code {
	case "0":
		return parseHealthResponse(resp)
	case "":
		return fmt.Errorf("not a gRPC response: missing status")
	case "5":
		return fmt.Errorf("unknown gRPC service %q", c.GRPCService)
	case "12":
		return fmt.Errorf("the server does not implement the health service (grpc.health.v1.Health)")
	default:
		text, err := url.PathUnescape(metadata("Grpc-Message"))
		if err != nil {
			text = metadata("Grpc-Message")
		}
		return fmt.Errorf("gRPC status %s: %s", code, text)
	}
}

// encodeHealthRequest returns a framed HealthCheckRequest. Its field 1 is the service name.
func encodeHealthRequest(service string) []byte {
	var text []byte
	if service != "" {
		text = append(binary.AppendUvarint([]byte{1<<3 | 2}, uint64(len(service))), service...)
	}
	return append(binary.BigEndian.AppendUint32([]byte{0}, uint32(len(text))), text...)
}

// parseHealthResponse returns nil if a framed HealthCheckResponse reports SERVING. Its field 1 is
// the status.
func parseHealthResponse(message []byte) error {
	const head = 5 // the compression flag, which must be 0, and the length
	if len(message) < head || message[0] != 0 || int(binary.BigEndian.Uint32(message[1:])) != len(message)-head {
		return fmt.Errorf("the response is not a valid gRPC message")
	}
	var status uint64
	if field := message[head:]; len(field) > 1 && field[0] == 1<<3 {
		status, _ = binary.Uvarint(field[1:])
	}
	switch status {
	case 1:
		return nil
	case 2:
		return fmt.Errorf("the service reports NOT_SERVING")
	case 3:
		return fmt.Errorf("the service reports SERVICE_UNKNOWN")
	}
	return fmt.Errorf("the service reports an unknown status")
}
