package web

import (
	"bufio"
	"context"
	"io"
	"log/slog"
	"net"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/state"
)

// pipeListener accepts in-memory connections, whose deadlines use fake time.
type pipeListener struct {
	conns  chan net.Conn
	closed chan struct{}
}

func (p *pipeListener) Accept() (net.Conn, error) {
	select {
	case conn := <-p.conns:
		return conn, nil
	case <-p.closed:
		return nil, net.ErrClosed
	}
}

func (p *pipeListener) Close() error {
	close(p.closed)
	return nil
}

func (p *pipeListener) Addr() net.Addr { return &net.UnixAddr{Name: "pipe", Net: "unix"} }

// dial returns a connection to a new HTTP server for the API. Both are closed with the test.
func (a *testAPI) dial(t *testing.T) net.Conn {
	listener := &pipeListener{make(chan net.Conn), make(chan struct{})}
	server := HTTPServer(context.Background(), a.handler, slog.New(slog.DiscardHandler))
	go server.Serve(listener)
	clientEnd, serverEnd := net.Pipe()
	listener.conns <- serverEnd
	t.Cleanup(func() {
		clientEnd.Close()
		server.Close()
		synctest.Sleep(time.Second) // net/http waits half a second before it closes a connection with an unread body
	})
	return clientEnd
}

func TestSlowClientsAreDisconnected(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		conn := newUnlistenedAPI(t).dial(t)
		start := time.Now()
		io.WriteString(conn, "GET /v1/jobs HTTP/1.1\r\nHost: x\r\nX-Slow: ")
		if _, err := io.ReadAll(conn); err != nil {
			t.Fatal(err)
		}
		if took := time.Since(start); took > 30*time.Second {
			t.Errorf("a partial header held the connection for %s, want at most 30s", took)
		}
	})
	synctest.Test(t, func(t *testing.T) {
		conn := newUnlistenedAPI(t).dial(t)
		start := time.Now()
		io.WriteString(conn, "PUT /v1/namespace HTTP/1.1\r\nHost: x\r\nContent-Length: 10\r\n\r\n{")
		resp, err := http.ReadResponse(bufio.NewReader(conn), nil)
		if err != nil {
			t.Fatal(err)
		}
		text, _ := io.ReadAll(resp.Body)
		if resp.StatusCode != 400 || !strings.HasPrefix(string(text), "read request: ") {
			t.Errorf("got %d %s, want 400 \"read request\"", resp.StatusCode, text)
		}
		if took := time.Since(start); took != bodyReadTimeout {
			t.Errorf("a partial body timed out after %s, want %s", took, bodyReadTimeout)
		}
	})
	for _, path := range []string{"/v1/jobs", "/v1/nothing", "/v1/vars", "/"} {
		synctest.Test(t, func(t *testing.T) {
			conn := newUnlistenedAPI(t).dial(t)
			start := time.Now()
			io.WriteString(conn, "GET "+path+" HTTP/1.1\r\nHost: x\r\nContent-Length: 10\r\n\r\n{") // no handler reads it
			if _, err := io.ReadAll(conn); err != nil {
				t.Fatal(err)
			}
			if took := time.Since(start); took > 2*bodyReadTimeout {
				t.Errorf("%s: a partial body held the connection for %s, want at most %s", path, took, 2*bodyReadTimeout)
			}
		})
	}
	synctest.Test(t, func(t *testing.T) {
		conn := newUnlistenedAPI(t).dial(t)
		io.WriteString(conn, "GET /v1/metrics HTTP/1.1\r\nHost: x\r\n\r\n")
		time.Sleep(2 * writeTimeout)
		if text, _ := io.ReadAll(conn); strings.Contains(string(text), "Samples") {
			t.Error("an unread response did not time out")
		}
	})
}

func TestVolumeTransfersMayPause(t *testing.T) {
	for method, sent := range map[string][2]string{"GET": {"\r\n"}, "PUT": {"Content-Length: 2\r\n\r\na", "b"}} {
		synctest.Test(t, func(t *testing.T) {
			a, id := newUnlistenedAPI(t), cluster.ID{5}
			a.apply(&state.UpsertVolume{Volume: &cluster.Volume{ID: id, Namespace: "default", Name: "data", NodeID: nodeID, State: cluster.VolumeReady}})
			a.node = http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				if _, err := io.ReadAll(r.Body); err == nil {
					io.WriteString(w, "complete")
				}
			})
			conn := a.dial(t)
			io.WriteString(conn, method+" "+api.VolumeDataRead.URL(id.String())+" HTTP/1.1\r\nHost: x\r\nConnection: close\r\n"+sent[0])
			<-time.After(10 * writeTimeout)
			go io.WriteString(conn, sent[1])
			if text, _ := io.ReadAll(conn); !strings.Contains(string(text), "complete") {
				t.Errorf("%s: %q, want \"complete\"", method, text)
			}
		})
	}
}
