package gateway

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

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
		t.Errorf("%q %v", text, err)
	}
	stop()
	if _, err := net.Dial("tcp", fmt.Sprintf("127.0.0.1:%d", port)); err == nil {
		t.Error("it still listens")
	}
}
