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
	"strings"
	"testing"

	"github.com/coder/websocket"
)

// dialStream returns a stream that lives until ctx is done, and the other end of its WebSocket.
func dialStream(ctx context.Context, t *testing.T) (*Stream, *websocket.Conn) {
	accepted := make(chan *websocket.Conn, 1)
	node := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { accepted <- must(websocket.Accept(w, r, nil)) }))
	t.Cleanup(node.Close)
	ws, _, err := websocket.Dial(t.Context(), node.URL, nil)
	if err != nil {
		t.Fatal(err)
	}
	stream, far := NewStream(ctx, ws), <-accepted
	t.Cleanup(func() { far.CloseNow(); stream.Close() })
	return stream, far
}

func TestStreamDeliversAllDataBeforeEOF(t *testing.T) {
	for _, size := range []int{0, 1, streamMaxData + 1, 2*streamWindow + 1} {
		writer, far := dialStream(t.Context(), t)
		reader, sent := NewStream(t.Context(), far), make([]byte, size)
		rand.Read(sent)
		written := make(chan error)
		go func() {
			_, err := writer.Write(sent)
			written <- errors.Join(err, writer.Close())
		}()
		got, err := io.ReadAll(reader)
		if err := errors.Join(err, <-written, reader.Close()); err != nil || !bytes.Equal(got, sent) {
			t.Errorf("read %d of %d bytes: %v", len(got), size, err)
		}
	}
}

// Close must not wait for the other end to read, and must interrupt a Write that waits for the window.
func TestStreamClosesWithAFullWindow(t *testing.T) {
	writer, far := dialStream(t.Context(), t)
	reader := NewStream(t.Context(), far)
	defer reader.Close()
	must(writer.Write(make([]byte, streamWindow)))
	blocked := make(chan error)
	go func() { _, err := writer.Write([]byte{1}); blocked <- err }()
	writer.Close()
	if err := <-blocked; !errors.Is(err, net.ErrClosed) {
		t.Errorf("a write beyond the window returned %v, want net.ErrClosed", err)
	}
	if got, err := io.ReadAll(reader); err != nil || len(got) != streamWindow {
		t.Errorf("read %d of %d bytes: %v", len(got), streamWindow, err)
	}
}

func TestStreamFailureIsNotEOF(t *testing.T) {
	send := func(far *websocket.Conn, count, size int) {
		for range count {
			far.Write(t.Context(), websocket.MessageBinary, make([]byte, 1+size)) // msgData; the stream may have failed already
		}
	}
	for _, tc := range []struct {
		name, want string
		fail       func(far *websocket.Conn, cancel func())
	}{
		{"broken connection", "the connection was lost", func(far *websocket.Conn, _ func()) { far.CloseNow() }},
		{"canceled context", "context canceled", func(_ *websocket.Conn, cancel func()) { cancel() }},
		{"large message", "the connection was lost", func(far *websocket.Conn, _ func()) { send(far, 1, 2*streamMaxData) }},
		{"ignored window", "exceeded the window", func(far *websocket.Conn, _ func()) { send(far, streamWindow/streamMaxData+1, streamMaxData) }},
	} {
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		stream, far := dialStream(ctx, t)
		far.CloseRead(t.Context()) // responds to a close message
		tc.fail(far, cancel)
		<-stream.Context().Done()
		_, readErr := io.ReadAll(stream)
		_, writeErr := stream.Write([]byte{1})
		if readErr == nil || errors.Is(readErr, io.EOF) || !strings.Contains(readErr.Error(), tc.want) || writeErr == nil {
			t.Errorf("%s: Read returned %v and Write %v, want %q", tc.name, readErr, writeErr, tc.want)
		}
	}
}
