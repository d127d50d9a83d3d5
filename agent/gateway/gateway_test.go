package gateway

import (
	"bufio"
	"context"
	"crypto/rand"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/cluster/cluster/cluster"
)

// reservePort reserves a port for the test. A connection that stays open on it keeps the kernel
// from giving the port to another process, but does not prevent a new listener.
func reservePort(t *testing.T) int {
	t.Helper()
	l, err := net.Listen("tcp", ":0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	port := l.Addr().(*net.TCPAddr).Port
	client, err := net.Dial("tcp", fmt.Sprintf("127.0.0.1:%d", port))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { client.Close() })
	server, err := l.Accept()
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { server.Close() })
	return port
}

// startGateway runs a gateway until stop is called.
func startGateway(t *testing.T, c Config) (stop func()) {
	t.Helper()
	c.Log = slog.New(slog.DiscardHandler)
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan error, 1)
	listening := make(chan struct{})
	c.Listening = func() { close(listening) }
	go func() { done <- Serve(ctx, c) }()
	select {
	case <-listening:
	case err := <-done:
		cancel()
		t.Fatalf("the gateway did not start: %v", err)
	}
	return func() {
		cancel()
		if err := <-done; err != nil {
			t.Error(err)
		}
	}
}

func TestRequestsAreRoutedByHost(t *testing.T) {
	services := map[string]string{}
	for _, name := range []string{"web", "api", "rest"} {
		s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			w.Header().Set("Server", "secret")
			fmt.Fprint(w, name, " ", r.Host, " ", r.Header.Get("X-From"))
		}))
		t.Cleanup(s.Close)
		services[name] = s.Listener.Addr().String()
	}
	port := reservePort(t)
	stop := startGateway(t, Config{Services: services, Ingress: cluster.IngressGateway{Listeners: []cluster.IngressListener{{Port: port, Protocol: "http", Services: []cluster.IngressService{
		{Name: "rest", Hosts: []string{"*.example"}},
		{Name: "web", Hosts: []string{"web.example:8080"}, RequestHeaders: &cluster.HTTPHeaderModifiers{Set: map[string]string{"X-From": "gate"}}, ResponseHeaders: &cluster.HTTPHeaderModifiers{Remove: []string{"Server"}}},
		{Name: "api"},
	}}}}})
	defer stop()
	for host, want := range map[string]string{
		"web.example": "web web.example gate", "WEB.example:8080": "web WEB.example:8080 gate", "other.example": "rest other.example ", "api.ingress.dc1": "api api.ingress.dc1 ",
		"nobody": "no service has this host name\n",
	} {
		request, _ := http.NewRequest(http.MethodGet, fmt.Sprintf("http://127.0.0.1:%d/", port), nil)
		request.Host = host
		answer, err := http.DefaultClient.Do(request)
		if err != nil {
			t.Fatal(err)
		}
		text, _ := io.ReadAll(answer.Body)
		answer.Body.Close()
		if string(text) != want || strings.HasPrefix(want, "web") && answer.Header.Get("Server") != "" {
			t.Errorf("%s: %q %v, want %q", host, text, answer.Header, want)
		}
	}
}

func TestTCPConnectionsCloseGracefully(t *testing.T) {
	service, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer service.Close()
	go func() {
		for {
			c, err := service.Accept()
			if err != nil {
				return
			}
			go func() {
				defer c.Close()
				text, _ := io.ReadAll(c) // until the client half-closes
				fmt.Fprintf(c, "%s back", text)
			}()
		}
	}()
	port := reservePort(t)
	stop := startGateway(t, Config{Services: map[string]string{"echo": service.Addr().String()},
		Ingress: cluster.IngressGateway{Listeners: []cluster.IngressListener{{Port: port, Protocol: "tcp", Services: []cluster.IngressService{{Name: "echo"}}}}}})
	conn, err := net.Dial("tcp", fmt.Sprintf("127.0.0.1:%d", port))
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	fmt.Fprint(conn, "there and")
	_ = conn.(*net.TCPConn).CloseWrite()
	if text, err := bufio.NewReader(conn).ReadString(0); text != "there and back" || err != io.EOF {
		t.Errorf("got %q %v, want the echoed text and EOF", text, err)
	}
	stop()
	if _, err := net.Dial("tcp", fmt.Sprintf("127.0.0.1:%d", port)); err == nil {
		t.Error("the gateway still listens after it stopped")
	}
}

// The gateway keeps a gRPC error in one frame, a stream's result, paths, upgrades and early responses.
func TestTrafficPassesUnchanged(t *testing.T) {
	s := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch {
		case r.URL.Path == "/error":
			w.Header()["Content-Length"] = nil
			w.Header().Set("Grpc-Status", "5")
		case r.URL.Path == "/stream":
			http.NewResponseController(w).Flush()
			w.Header().Set(http.TrailerPrefix+"Grpc-Status", "9")
		case r.ProtoMajor == 1:
			conn, _, _ := http.NewResponseController(w).Hijack()
			defer conn.Close()
			if r.ContentLength > 0 {
				io.CopyN(io.Discard, conn, 100<<10)
				io.WriteString(conn, "HTTP/1.1 413 Request Entity Too Large\r\nConnection: close\r\nContent-Length: 0\r\n\r\n")
				return
			}
			io.WriteString(conn, "HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: websocket\r\nSec-WebSocket-Accept: a\r\n\r\n")
		default:
			io.WriteString(w, r.Host+r.RequestURI)
		}
	}))
	h2c := new(http.Protocols)
	h2c.SetUnencryptedHTTP2(true)
	s.Config.Protocols = new(*h2c)
	s.Config.Protocols.SetHTTP1(true)
	s.Start()
	defer s.Close()
	port, plainPort, services := reservePort(t), reservePort(t), []cluster.IngressService{{Name: "web"}}
	defer startGateway(t, Config{Services: map[string]string{"web": s.Listener.Addr().String()}, Ingress: cluster.IngressGateway{Listeners: []cluster.IngressListener{
		{Port: port, Protocol: "grpc", Services: services}, {Port: plainPort, Protocol: "http", Services: services}}}})()

	exchange := func(port int, request string, upload int64) string {
		conn, err := net.Dial("tcp", fmt.Sprintf("127.0.0.1:%d", port))
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
		go io.Copy(conn, io.MultiReader(strings.NewReader(request+"Host: web\r\n\r\n"), io.LimitReader(rand.Reader, upload)))
		text := make([]byte, 4096)
		n, _ := conn.Read(text)
		return string(text[:n])
	}
	if got := exchange(port, "GET / HTTP/1.1\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n", 0); !strings.Contains(got, "Sec-WebSocket-Accept") {
		t.Errorf("an upgrade got %q, want a WebSocket handshake", got)
	}
	for range 50 { // the fault was a race
		if got := exchange(plainPort, "POST / HTTP/1.1\r\nContent-Length: 900000000\r\n", 9e8); !strings.HasPrefix(got, "HTTP/1.1 413") {
			t.Fatalf("an upload got %q, want status 413", got)
		}
	}

	client := &http.Client{Transport: &http.Transport{Protocols: h2c}, Timeout: 20 * time.Second}
	defer client.CloseIdleConnections()
	post := func(target string, body io.Reader) (*http.Response, string) {
		r, _ := http.NewRequest(http.MethodPost, fmt.Sprintf("http://127.0.0.1:%d", port), body)
		r.Host, r.URL.Opaque = "web", target
		resp, err := client.Do(r)
		if err != nil {
			t.Fatal(err)
		}
		defer resp.Body.Close()
		text, _ := io.ReadAll(resp.Body)
		return resp, string(text)
	}
	if _, got := post("/%2F/a|b?x=1;y", nil); got != "web/%2F/a|b?x=1;y" {
		t.Errorf("the service saw %q, want the path unchanged", got)
	}
	for range 300 {
		if resp, _ := post("/error", nil); resp.ContentLength != 0 || resp.Header.Get("Grpc-Status") != "5" {
			t.Fatalf("the headers %v did not end the stream", resp.Header)
		}
	}
	open, _ := io.Pipe()
	if resp, _ := post("/stream", open); resp.Trailer.Get("Grpc-Status") != "9" {
		t.Errorf("an open stream got the trailers %v, want Grpc-Status 9", resp.Trailer)
	}
}
