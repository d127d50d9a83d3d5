package link

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"sync"
	"testing"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/pki"
)

// A node may stop reading during a large request, for example while its disk is busy.
func TestBulkWriteToleratesStalledReader(t *testing.T) {
	t.Parallel()
	ca := newTestCA(t)
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	port := NewMux(PortConfig{Listener: listener, Identity: ca.identity(otherID, pki.RoleServer), Logger: slog.New(slog.DiscardHandler),
		MayRaft: func(cluster.ID) bool { return false }})
	ctx, cancel := context.WithCancel(t.Context())
	var all sync.WaitGroup
	defer all.Wait()
	defer cancel()
	all.Go(func() { port.Run(ctx) })
	server := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		<-time.After(7 * time.Second)
		n, err := io.Copy(io.Discard, r.Body)
		fmt.Fprint(w, n, err)
	})}
	defer server.Close()
	all.Go(func() { server.Serve(port.HTTP()) })

	dialer := NewDialer(DialerConfig{Identity: ca.identity(nodeID, pki.RoleClient), Address: func(cluster.ID) (string, bool) { return listener.Addr().String(), true }})
	defer dialer.Close()
	const much = 32 << 20
	r, _ := http.NewRequestWithContext(ctx, http.MethodPut, URL(otherID), bytes.NewReader(make([]byte, much)))
	response, err := dialer.http.RoundTrip(r)
	if err != nil {
		t.Fatal(err)
	}
	defer response.Body.Close()
	if text, err := io.ReadAll(response.Body); string(text) != fmt.Sprint(much, nil) {
		t.Errorf("the node read %q (%v), want all bytes", text, err)
	}
}
