package ingress

import (
	"bufio"
	"log/slog"
	"net"
	"strings"
	"sync"
	"testing"

	"github.com/cluster/cluster/cluster/route"
)

// BenchmarkRequestAllocations counts the proxy's allocations per request. The client and the backend
// allocate nothing.
func BenchmarkRequestAllocations(b *testing.B) {
	var all sync.WaitGroup
	b.Cleanup(all.Wait)
	backend, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		b.Fatal(err)
	}
	defer backend.Close()
	all.Go(func() {
		for {
			c, err := backend.Accept()
			if err != nil {
				return
			}
			b.Cleanup(func() { c.Close() })
			all.Go(func() {
				response := []byte("HTTP/1.1 200 OK\r\nContent-Type: text/plain\r\nContent-Length: 2\r\n\r\n.\n")
				for in := bufio.NewReader(c); skipPast(in, ".\n") == nil; {
					c.Write(response)
				}
			})
		}
	})
	client, ready := Client{Dir: b.TempDir()}, make(chan struct{})
	all.Go(func() {
		Serve(b.Context(), Config{Dir: client.Dir, Log: slog.New(slog.DiscardHandler), ready: func() { close(ready) }})
	})
	<-ready
	config := RoutingConfig{Entries: []Listener{{Name: "http", Protocol: route.HTTP, Addresses: loopback}}}
	config.Table.Routers = []route.Router{{Name: "shop", Protocol: route.HTTP, Rule: "Host(`shop`)", Priority: 1, Service: "shop"}}
	config.Table.Services = map[string]route.Service{"shop": serviceOf(endpointOf(backend.Addr()))}
	if err := client.Configure(b.Context(), config); err != nil {
		b.Fatal(err)
	}
	state, err := client.State(b.Context())
	if err != nil {
		b.Fatal(err)
	}
	for _, size := range []struct{ name, length, body string }{{"small", "2", ".\n"}, {"upload", "20000", strings.Repeat("x\n", 9999) + ".\n"}} {
		b.Run(size.name, func(b *testing.B) {
			c, err := net.Dial("tcp", state.Entries[0].Address)
			if err != nil {
				b.Fatal(err)
			}
			defer c.Close()
			request, in := []byte("POST /a/path?with=query HTTP/1.1\r\nHost: shop\r\nContent-Length: "+size.length+"\r\n\r\n"+size.body), bufio.NewReader(c)
			b.ReportAllocs()
			for b.Loop() {
				c.Write(request)
				if err := skipPast(in, ".\n"); err != nil {
					b.Fatal(err)
				}
			}
		})
	}
}

// skipPast reads up to and including the given line.
func skipPast(in *bufio.Reader, last string) error {
	for {
		if line, err := in.ReadSlice('\n'); err != nil || string(line) == last {
			return err
		}
	}
}
