package execstream

import (
	"bufio"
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
	"testing/iotest"
	"testing/synctest"
	"time"

	"github.com/coder/websocket"
)

// pipeTransport serves one WebSocket over an in-memory connection, which works with fake time.
type pipeTransport struct {
	*httptest.ResponseRecorder
	handler      http.HandlerFunc
	client, node net.Conn
	upgraded     chan struct{}
}

func (p *pipeTransport) Hijack() (net.Conn, *bufio.ReadWriter, error) {
	close(p.upgraded)
	return p.node, bufio.NewReadWriter(bufio.NewReader(p.node), bufio.NewWriter(p.node)), nil
}

func (p *pipeTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	go p.handler(p, r.WithContext(context.Background()))
	<-p.upgraded
	return &http.Response{StatusCode: p.Code, Header: p.Header(), Body: p.client}, nil
}

// impatientConn fails if its peer stops reading, as the links between agents do.
type impatientConn struct{ net.Conn }

func (c impatientConn) Write(p []byte) (int, error) {
	c.SetWriteDeadline(time.Now().Add(2 * idleTimeout))
	return c.Conn.Write(p)
}

func dial(t *testing.T, windowed bool, handler http.HandlerFunc) *websocket.Conn {
	p := &pipeTransport{ResponseRecorder: httptest.NewRecorder(), handler: handler, upgraded: make(chan struct{})}
	p.client, p.node = net.Pipe()
	options := &websocket.DialOptions{HTTPClient: &http.Client{Transport: p}}
	if windowed {
		options.Subprotocols, p.client, p.node = []string{Subprotocol}, impatientConn{p.client}, impatientConn{p.node}
	}
	ws, _, err := websocket.Dial(t.Context(), "ws://node", options)
	if err != nil {
		t.Fatal(err)
	}
	ws.SetReadLimit(-1)
	t.Cleanup(func() { ws.CloseNow() })
	return ws
}

// withEachClient runs a test in fake time, with and without the subprotocol.
func withEachClient(t *testing.T, test func(t *testing.T, start func(Command) *websocket.Conn)) {
	for name, windowed := range map[string]bool{"window": true, "no window": false} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				test(t, func(command Command) *websocket.Conn {
					return dial(t, windowed, func(w http.ResponseWriter, r *http.Request) { Serve(w, r, false, command) })
				})
			})
		})
	}
}

type writerFunc func([]byte) (int, error)

func (f writerFunc) Write(p []byte) (int, error) { return f(p) }

func TestStalledReadersLoseNothing(t *testing.T) {
	data := make([]byte, (window+2*ackEvery)*maxData+1)
	rand.Read(data)
	withEachClient(t, func(t *testing.T, start func(Command) *websocket.Conn) {
		ws := start(func(_ context.Context, s Streams) (int, error) {
			<-time.After(10 * idleTimeout)
			all, err := io.ReadAll(s.Stdin)
			s.Stdout.Write(all)
			return 3, err
		})
		var got bytes.Buffer
		status, err := Run(t.Context(), ws, Streams{Stdin: io.NopCloser(bytes.NewReader(data)), Stdout: writerFunc(func(p []byte) (int, error) {
			if got.Len() == 0 || got.Len() == len(data)-1 { // also after the command has exited
				<-time.After(10 * idleTimeout)
			}
			return got.Write(p)
		})})
		if status != 3 || err != nil || !bytes.Equal(got.Bytes(), data) {
			t.Errorf("status %d, %v, %d of %d bytes; want status 3 and all data", status, err, got.Len(), len(data))
		}
	})
}

// awaitCancel is a command that echoes its input. It fails the test if that ends.
func awaitCancel(t *testing.T, canceled chan<- struct{}) Command {
	return func(ctx context.Context, s Streams) (int, error) {
		defer close(canceled)
		context.AfterFunc(ctx, func() { time.AfterFunc(time.Second, func() { s.Stdin.Close() }) })
		if _, err := io.Copy(writerFunc(func(p []byte) (int, error) { s.Stdout.Write(p); return len(p), nil }), s.Stdin); err == nil {
			t.Error("the command saw a normal end of its input")
		}
		return 0, nil
	}
}

func TestFailedStreamCancelsTheCommandWithoutEndingItsInput(t *testing.T) {
	withEachClient(t, func(t *testing.T, start func(Command) *websocket.Conn) {
		broken := errors.New("broken")
		for _, s := range []Streams{
			{Stdin: io.NopCloser(io.MultiReader(strings.NewReader("half"), iotest.ErrReader(broken)))},
			{Stdin: io.NopCloser(rand.Reader), Stdout: writerFunc(func([]byte) (int, error) { return 0, broken })},
		} {
			canceled := make(chan struct{})
			if _, err := Run(t.Context(), start(awaitCancel(t, canceled)), s); !errors.Is(err, broken) {
				t.Errorf("got %v, want %v", err, broken)
			}
			<-canceled
		}
	})
}

func TestSilentClientIsDetected(t *testing.T) {
	withEachClient(t, func(t *testing.T, start func(Command) *websocket.Conn) {
		canceled := make(chan struct{})
		start(awaitCancel(t, canceled))
		select {
		case <-canceled:
		case <-time.After(idleTimeout + pingInterval):
			t.Error("the command still runs")
		}
	})
}

func TestClientThatOnlyAnswersPingsStaysConnected(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ws := dial(t, false, func(w http.ResponseWriter, r *http.Request) {
			Serve(w, r, false, func(context.Context, Streams) (int, error) { <-time.After(10 * idleTimeout); return 0, nil })
		})
		var err error
		for err == nil {
			_, _, err = ws.Read(t.Context())
		}
		if websocket.CloseStatus(err) != websocket.StatusNormalClosure {
			t.Error(err)
		}
	})
}

func TestSilentNodeIsDetected(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ws := dial(t, true, func(w http.ResponseWriter, r *http.Request) {
			ws, err := websocket.Accept(w, r, &websocket.AcceptOptions{Subprotocols: []string{Subprotocol}})
			for err == nil {
				_, _, err = ws.Read(r.Context())
			}
			ws.CloseNow()
		})
		if _, err := Run(t.Context(), ws, Streams{}); !errors.Is(err, errIdle) {
			t.Error(err)
		}
	})
}
