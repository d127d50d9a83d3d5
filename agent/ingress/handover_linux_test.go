package ingress

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/coder/websocket"

	"github.com/cluster/cluster/cluster/route"
)

// After a failed handover, the agent must still reach the old process.
func TestFailedHandoverKeepsOldProcess(t *testing.T) {
	w := newHarness(t)
	w.apply()
	next, err := newProcess(Config{Dir: w.Dir})
	if err != nil {
		t.Fatal(err)
	}
	next.connCtx = t.Context()
	if err := next.takeOver(t.Context()); err != nil {
		t.Fatal(err)
	}
	defer next.shutdown()
	next.oldProcess.conn.Close() // as if the old process had timed out
	if control, err := next.openControlSocket(); err == nil {
		control.Close()
		t.Error("the new process did not detect the failed handover")
	}
	w.apply()
	if s := w.state(); s.Version != "1" {
		t.Errorf("serving version = %q, want \"1\"", s.Version)
	}
}

// The test performs three handovers while it also replaces backends. A download, a WebSocket and a
// TCP connection that started on the first process must continue.
func TestHandoverUnderLoad(t *testing.T) {
	w := newHarness(t)
	a := w.enableHTTPS()
	w.config.Certificates = []route.Certificate{a.sign(t, route.SourceInternal, "shop.example.org")}
	w.config.Entries = append(w.config.Entries, Listener{Name: "db", Protocol: route.TCP, Addresses: loopback}, Listener{Name: "dns", Protocol: route.UDP, Addresses: loopback})
	w.addTCPRoute("db", "HostSNI(`*`)", "db", nil, serviceOf(startTCPEcho(t, "db", nil)))
	more := make(chan string)
	w.addRoute("slow", "Host(`shop.example.org`) && Path(`/slow`)", serviceOf(startBackend(t, func(w http.ResponseWriter, r *http.Request) {
		for text := range more {
			fmt.Fprint(w, text)
			http.NewResponseController(w).Flush()
		}
	})))
	w.addRoute("ws", "Host(`shop.example.org`) && Path(`/ws`)", serviceOf(startBackend(t, websocketEcho(t, ""))))
	w.addRoute("shop", "Host(`shop.example.org`)", serviceOf(startBackend(t, respondWith("here"))))
	w.config.Table.Routers[2].Priority = 100
	w.apply()
	addresses := map[string]string{}
	for _, e := range w.state().Entries {
		addresses[e.Name] = e.Address
	}

	// Start the long-lived connections on the first process.
	var begun sync.WaitGroup
	begun.Go(func() { more <- "begin, " })
	slow, err := w.client("http", "h1").Get("http://shop.example.org/slow")
	begun.Wait()
	if err != nil {
		t.Fatal(err)
	}
	ws, _, err := websocket.Dial(t.Context(), "http://shop.example.org/ws", &websocket.DialOptions{HTTPClient: w.client("http", "h1")})
	if err != nil {
		t.Fatal(err)
	}
	db, err := net.Dial("tcp", addresses["db"])
	if err != nil {
		t.Fatal(err)
	}

	var clients sync.WaitGroup
	var verified, bad atomic.Int64
	ctx, end := context.WithCancel(t.Context())
	for i, control := range append(clientProtocols, clientProtocols...) {
		c := w.client(control.entry, control.protocol)
		clients.Go(func() {
			for ctx.Err() == nil {
				method := []string{http.MethodGet, http.MethodPost}[i/len(clientProtocols)]
				r, _ := http.NewRequestWithContext(t.Context(), method, control.url, strings.NewReader("body"))
				resp, err := c.Do(r)
				if err != nil {
					bad.Add(1)
					t.Log(control.name, err)
					continue
				}
				text, err := io.ReadAll(resp.Body)
				resp.Body.Close()
				if err != nil || string(text) != "here" {
					bad.Add(1)
					t.Logf("%s: %s %q %v, want \"here\"", control.name, resp.Status, text, err)
					continue
				}
				verified.Add(1)
			}
		})
	}
	for version := range 3 {
		enough := verified.Load() + 200
		startProcess(t, w.Dir, fmt.Sprint(version+2), limits{})
		s := w.state()
		if s.Version != fmt.Sprint(version+2) {
			t.Errorf("serving version = %s, want %d", s.Version, version+2)
		}
		for _, e := range s.Entries {
			if e.Error != "" || e.Address != addresses[e.Name] {
				t.Errorf("after %d: %+v, want the same address and no error", version, e)
			}
		}
		w.config.Table.Services["shop"] = serviceOf(startBackend(t, respondWith("here")))
		w.apply()
		for verified.Load() < enough && bad.Load() == 0 {
			w.state()
		}
	}
	end()
	clients.Wait()
	if bad.Load() > 0 {
		t.Errorf("%d requests failed and %d succeeded, want no failures", bad.Load(), verified.Load())
	}

	ws.Write(t.Context(), websocket.MessageText, []byte("still here"))
	if _, text, err := ws.Read(t.Context()); string(text) != "still here" {
		t.Errorf("WebSocket message = %q (%v), want \"still here\"", text, err)
	}
	ws.Close(websocket.StatusNormalClosure, "")
	if text := sendLineAndReadAll(t, db.(*net.TCPConn)); text != "db hello bye" {
		t.Errorf("TCP response = %q, want \"db hello bye\"", text)
	}
	more <- "the end"
	close(more)
	if text, err := io.ReadAll(slow.Body); string(text) != "begin, the end" {
		t.Errorf("the download has %q (%v), want \"begin, the end\"", text, err)
	}
	slow.Body.Close()
}
