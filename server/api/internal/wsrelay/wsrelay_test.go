package wsrelay

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"syscall"
	"testing"
	"time"

	"github.com/coder/websocket"
)

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

func tcpPair(t *testing.T) (a, b *net.TCPConn) {
	listener := must(net.Listen("tcp", "127.0.0.1:0"))
	defer listener.Close()
	a, b = must(net.Dial("tcp", listener.Addr().String())).(*net.TCPConn), must(listener.Accept()).(*net.TCPConn)
	a.SetDeadline(time.Now().Add(time.Minute))
	t.Cleanup(func() { a.Close(); b.Close() })
	return a, b
}

// dialRelay returns a WebSocket whose other end is relayed to server, and that relay's result.
func dialRelay(ctx context.Context, t *testing.T) (ws *websocket.Conn, server *net.TCPConn, results chan error) {
	server, far := tcpPair(t)
	results = make(chan error, 2)
	node := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		results <- Run(ctx, must(websocket.Accept(w, r, nil)), far)
	}))
	t.Cleanup(node.Close)
	ws, _, err := websocket.Dial(t.Context(), node.URL, nil)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { ws.CloseNow() })
	return ws, server, results
}

// forward connects client and server through two relays. ctx applies to the server's relay.
func forward(ctx context.Context, t *testing.T) (client, server *net.TCPConn, results chan error) {
	ws, server, results := dialRelay(ctx, t)
	client, near := tcpPair(t)
	go func() { results <- Run(t.Context(), ws, near) }()
	return client, server, results
}

func TestHalfCloseKeepsTheOtherDirectionOpen(t *testing.T) {
	for _, size := range []int{0, 1, 8 << 20} {
		client, server, results := forward(t.Context(), t)
		request := make([]byte, size)
		rand.Read(request)
		go func() { // responds only after the end of the request
			got, _ := io.ReadAll(server)
			server.Write(got)
			server.Close()
		}()
		must(client.Write(request))
		client.CloseWrite()
		if got, err := io.ReadAll(client); err != nil || !bytes.Equal(got, request) {
			t.Errorf("%d bytes: got %d back, %v; want the same data", size, len(got), err)
		}
		if err := errors.Join(<-results, <-results); err != nil {
			t.Errorf("%d bytes: %v", size, err)
		}
	}
}

func TestLostRelayIsNotACleanEnd(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	client, server, results := forward(ctx, t)
	must(server.Write([]byte("half")))
	must(io.ReadFull(client, make([]byte, 4)))
	cancel()
	if _, err := io.ReadAll(client); err == nil {
		t.Error("the client saw a clean end")
	}
	if first, second := <-results, <-results; first == nil || second == nil {
		t.Error("a relay reported success")
	}
}

func TestWritesFailAfterTheServerHasClosed(t *testing.T) {
	client, server, results := forward(t.Context(), t)
	must(server.Write([]byte("bye")))
	server.Close()
	if got, err := io.ReadAll(client); err != nil || string(got) != "bye" {
		t.Errorf("got %q, %v; want \"bye\"", got, err)
	}
	for chunk := make([]byte, 1<<16); ; {
		if _, err := client.Write(chunk); err != nil {
			if timeout, ok := err.(net.Error); ok && timeout.Timeout() {
				t.Fatal("the writes were never refused")
			}
			break
		}
	}
	<-results
	<-results
}

func TestPeerCannotExceedTheWindow(t *testing.T) {
	ws, _, results := dialRelay(t.Context(), t) // the server never reads
	for _, odd := range [][]byte{{}, {msgAck}, {99, 1}} {
		if err := ws.Write(t.Context(), websocket.MessageBinary, odd); err != nil {
			t.Fatal(err)
		}
	}
	for data := make([]byte, 1+maxData); ws.Write(t.Context(), websocket.MessageBinary, data) == nil; {
	}
	if err := <-results; err == nil || err.Error() != "the other end has exceeded the window" {
		t.Errorf("got %v, want an error about the exceeded window", err)
	}
}

// A process that is killed closes its sockets without running any more code.
func TestKilledRelayIsNotACleanEnd(t *testing.T) {
	ws, server, results := dialRelay(t.Context(), t)
	client, near := tcpPair(t)
	go func() { results <- Run(t.Context(), ws, near) }()
	must(server.Write([]byte("half")))
	must(io.ReadFull(client, make([]byte, 4)))
	near.Close()
	if _, err := io.ReadAll(client); err == nil {
		t.Error("the client saw a clean end")
	}
	<-results
	<-results
}

// resetOnWrite is a connection whose reset is reported to a write, so that reads just end.
type resetOnWrite struct{ *net.TCPConn }

func (w resetOnWrite) Write([]byte) (int, error) {
	w.CloseRead()
	return 0, syscall.ECONNRESET
}

func TestResetDuringAWriteIsNotACleanEnd(t *testing.T) {
	ws, server, results := dialRelay(t.Context(), t)
	_, near := tcpPair(t)
	go func() { results <- Run(t.Context(), ws, resetOnWrite{near}) }()
	must(server.Write([]byte("x")))
	if _, err := io.ReadAll(server); err == nil {
		t.Error("the server saw a clean end")
	}
	<-results
	<-results
}
