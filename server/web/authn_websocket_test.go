package web

import (
	"bufio"
	"encoding/binary"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
)

// dialWebSocket opens a WebSocket like a browser, and sends text as the first message.
func dialWebSocket(t *testing.T, address, text string) *bufio.Reader {
	t.Helper()
	conn, err := net.Dial("tcp", address)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })
	fmt.Fprintf(conn, "GET /echo?ws_handshake=true HTTP/1.1\r\nHost: %s\r\nConnection: Upgrade\r\nUpgrade: websocket\r\nSec-WebSocket-Version: 13\r\n"+
		"Sec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\n\r\n", address)
	read := bufio.NewReader(conn)
	response, err := http.ReadResponse(read, nil)
	if err != nil || response.StatusCode != http.StatusSwitchingProtocols || response.Header.Get("Sec-WebSocket-Accept") != "s3pPLMBiTxaQ9kYGzzhZRbK+xOo=" {
		t.Fatalf("open a WebSocket: %+v, %v", response, err)
	}
	mask := []byte{1, 2, 3, 4}
	frame := append(binary.BigEndian.AppendUint16([]byte{frameText, 0x80 | 126}, uint16(len(text))), mask...)
	for i := range len(text) {
		frame = append(frame, text[i]^mask[i%4])
	}
	conn.Write(append(frame, "more"...))
	return read
}

// TestWebSocketHandshakeCarriesToken also checks that later messages reach the handler.
func TestWebSocketHandshakeCarriesToken(t *testing.T) {
	server := httptest.NewServer(WebSocketAuth(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		token := r.Header.Get(api.HeaderToken)
		if token == "" {
			WriteError(w, cluster.Errorf(cluster.CodeForbidden, "Permission denied"))
			return
		}
		if token == "early" { // a local handler calls WriteHeader; a forwarder writes the raw headers
			w.WriteHeader(http.StatusSwitchingProtocols)
		}
		conn, both, err := http.NewResponseController(w).Hijack()
		if err != nil {
			t.Error(err)
			return
		}
		defer conn.Close()
		if token != "early" {
			io.WriteString(both, "HTTP/1.1 101 Switching Protocols\r\nUpgrade: websocket\r\n\r\n")
		}
		output := make([]byte, 4)
		io.ReadFull(both, output)
		fmt.Fprintf(both, "%s said %s", token, output)
		both.Flush()
	})))
	defer server.Close()
	address := strings.TrimPrefix(server.URL, "http://")
	for text, want := range map[string]string{
		`{"version":1,"auth_token":"early"}`: "early said more",
		`{"version":1,"auth_token":"late"}`:  "late said more",
		`{"version":1}`:                      "\x88\x13\x03\xf0Permission denied",
		`{"version":2,"auth_token":"late"}`:  "\x88\x66\x03\xf0with ws_handshake=true the first message must be",
		`late`:                               "\x88\x6e\x03\xf0with ws_handshake=true the first message must be",
	} {
		heard := make([]byte, len(want))
		if _, err := io.ReadFull(dialWebSocket(t, address, text), heard); err != nil || string(heard) != want {
			t.Errorf("after %s: %q, %v; want %q", text, heard, err, want)
		}
	}
}
