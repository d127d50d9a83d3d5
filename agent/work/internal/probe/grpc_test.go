package probe

import (
	"bytes"
	"encoding/hex"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/cluster/cluster/cluster"
)

// healthService imitates a gRPC health server.
func healthService(w http.ResponseWriter, r *http.Request) {
	question, _ := io.ReadAll(r.Body)
	if r.ProtoMajor != 2 || r.Header.Get("Content-Type") != "application/grpc" || r.URL.Path != "/grpc.health.v1.Health/Check" {
		http.Error(w, "this speaks gRPC", http.StatusBadRequest)
		return
	}
	w.Header().Set("Content-Type", "application/grpc")
	resp, status, message := "", "0", ""
	switch hex.EncodeToString(question) {
	case "0000000000": // the server as a whole
		resp = "00000000020801"
	case "0000000006" + "0a04" + hex.EncodeToString([]byte("shop")):
		resp = "00000000020801"
	case "0000000006" + "0a04" + hex.EncodeToString([]byte("sick")):
		resp = "00000000020802"
	case "0000000006" + "0a04" + hex.EncodeToString([]byte("mute")): // UNKNOWN is 0, which protobuf omits
		resp = "0000000000"
	case "0000000006" + "0a04" + hex.EncodeToString([]byte("busy")):
		status, message = "14", "try%20later"
	default:
		status = "5"
	}
	if resp == "" { // a trailers-only response
		w.Header().Set("Grpc-Status", status)
		w.Header().Set("Grpc-Message", message)
		return
	}
	text, _ := hex.DecodeString(resp)
	w.Header().Set("Trailer", "Grpc-Status")
	io.Copy(w, bytes.NewReader(text))
	w.Header().Set("Grpc-Status", status)
}

func TestGRPCProbe(t *testing.T) {
	var open atomic.Int64
	closed := make(chan struct{}, 100)
	serve := func(secure bool) string {
		s := httptest.NewUnstartedServer(http.HandlerFunc(healthService))
		t.Cleanup(s.Close)
		s.Config.ConnState = func(_ net.Conn, state http.ConnState) {
			switch state {
			case http.StateNew:
				open.Add(1)
			case http.StateClosed, http.StateHijacked:
				open.Add(-1)
				closed <- struct{}{}
			}
		}
		if secure {
			s.EnableHTTP2 = true
			s.StartTLS()
		} else {
			s.Config.Protocols = new(http.Protocols)
			s.Config.Protocols.SetUnencryptedHTTP2(true)
			s.Start()
		}
		return s.Listener.Addr().String()
	}
	plain, secure := serve(false), serve(true)
	web := httptest.NewServer(http.NotFoundHandler())
	defer web.Close()
	for _, c := range []struct {
		name    string
		check   cluster.Check
		address string
		status  string
		output  string
	}{
		{"the server", cluster.Check{}, plain, cluster.CheckSuccess, "nomad: grpc ok"},
		{"a service", cluster.Check{GRPCService: "shop"}, plain, cluster.CheckSuccess, "nomad: grpc ok"},
		{"service not serving", cluster.Check{GRPCService: "sick"}, plain, cluster.CheckFailure, "nomad: the service reports NOT_SERVING"},
		{"unknown status", cluster.Check{GRPCService: "mute"}, plain, cluster.CheckFailure, "nomad: the service reports an unknown status"},
		{"an error", cluster.Check{GRPCService: "busy"}, plain, cluster.CheckFailure, "nomad: gRPC status 14: try later"},
		{"unknown service", cluster.Check{GRPCService: "x"}, plain, cluster.CheckFailure, `nomad: unknown gRPC service "x"`},
		{"a web server", cluster.Check{}, web.Listener.Addr().String(), cluster.CheckFailure, "nomad: "},
		{"over TLS", cluster.Check{GRPCUseTLS: true, TLSSkipVerify: true}, secure, cluster.CheckSuccess, "nomad: grpc ok"},
		{"with an unknown certificate", cluster.Check{GRPCUseTLS: true}, secure, cluster.CheckFailure, "nomad: cannot verify the certificate: x509: "},
		{"TLS to a plaintext server", cluster.Check{GRPCUseTLS: true, TLSSkipVerify: true}, plain, cluster.CheckFailure, "nomad: "},
	} {
		c.check.Type = cluster.CheckGRPC
		status, code, output := Run(t.Context(), c.check, c.address)
		if status != c.status || code != 0 || !strings.HasPrefix(output, c.output) {
			t.Errorf("%s: %s, %d, %q; want %s, 0, %q", c.name, status, code, output, c.status, c.output)
		}
	}
	for open.Load() > 0 { // no connection is kept for the next check
		<-closed
	}
}

// The check's server name is sent with SNI and verified against the certificate.
func TestProbeUsesTLSServerName(t *testing.T) {
	s := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { io.WriteString(w, r.TLS.ServerName) }))
	defer s.Close()
	check := cluster.Check{Type: cluster.CheckHTTP, Protocol: "https", Path: "/", TLSServerName: "shop.example"}
	if config := transportFor(check).TLSClientConfig; config.ServerName != "shop.example" || config.InsecureSkipVerify {
		t.Errorf("ServerName = %q, InsecureSkipVerify = %v; want shop.example, false", config.ServerName, config.InsecureSkipVerify)
	}
	if status, _, output := Run(t.Context(), check, s.Listener.Addr().String()); status != cluster.CheckFailure {
		t.Errorf("untrusted certificate: %s, %s; want failure", status, output)
	}
	check.TLSSkipVerify = true
	if status, _, output := Run(t.Context(), check, s.Listener.Addr().String()); status != cluster.CheckSuccess {
		t.Errorf("without verification: %s, %s; want success", status, output)
	}
}
