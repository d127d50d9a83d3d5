package main

import (
	"bytes"
	"encoding/binary"
	"net"
	"net/http"
	"net/http/httptest"
	"strconv"
	"strings"
	"testing"
)

// startDNSServer serves SRV records for hello.test with the given ports, whose target resolves to
// 127.0.0.1. It returns the server's address.
func startDNSServer(t *testing.T, ports ...uint16) string {
	t.Helper()
	conn, err := net.ListenPacket("udp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	done := make(chan struct{})
	t.Cleanup(func() {
		conn.Close()
		<-done
	})
	go func() {
		defer close(done)
		packet := make([]byte, 1500)
		for {
			n, from, err := conn.ReadFrom(packet)
			if err != nil {
				return
			}
			conn.WriteTo(dnsResponse(packet[:n], ports), from)
		}
	}()
	return conn.LocalAddr().String()
}

// dnsResponse returns the response to a query packet (RFC 1035, section 4).
func dnsResponse(packet []byte, ports []uint16) []byte {
	const typeA, typeSRV = 1, 33
	hello, host := []byte("\x05hello\x04test\x00"), []byte("\x04host\x04test\x00")
	name, rest := packet[12:], packet[12:]
	for rest[0] != 0 {
		rest = rest[1+rest[0]:]
	}
	name, rest = name[:len(name)-len(rest)+1], rest[1:]
	kind, code, count := binary.BigEndian.Uint16(rest), uint16(0), 0
	var records []byte
	add := func(data []byte) {
		records = append(records, 0xc0, 12) // pointer to the question's name
		records = append(records, rest[:4]...)
		records = append(records, 0, 0, 0, 0, 0, byte(len(data)))
		records = append(records, data...)
		count++
	}
	switch {
	case kind == typeSRV && bytes.Equal(name, hello):
		for _, port := range ports {
			add(append(binary.BigEndian.AppendUint16(make([]byte, 4), port), host...))
		}
	case kind == typeA && bytes.Equal(name, host):
		add([]byte{127, 0, 0, 1})
	case !bytes.Equal(name, host):
		code = 3 // NXDOMAIN
	}
	out := binary.BigEndian.AppendUint16(packet[:2:2], 0x8180|code)
	out = append(out, 0, 1, 0, byte(count), 0, 0, 0, 0)
	out = append(out, name...)
	out = append(out, rest[:4]...)
	return append(out, records...)
}

func TestServiceDiscovery(t *testing.T) {
	service := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { w.Write([]byte(r.Host)) }))
	defer service.Close()
	_, text, _ := net.SplitHostPort(service.Listener.Addr().String())
	port, _ := strconv.ParseUint(text, 10, 16)
	gone := uint16(refusingAddress(t).Port)

	dns := newResolver(startDNSServer(t, gone, uint16(port)))
	client := http.Client{Transport: &http.Transport{DialContext: dialService(dns), DisableKeepAlives: true}}
	for range 4 { // must work with either endpoint first
		var out bytes.Buffer
		if err := fetch(&out, &client, "http://hello.test/"); err != nil || out.String() != "hello.test" {
			t.Fatal(out.String(), err)
		}
	}
	var out bytes.Buffer
	if err := printEndpoints(&out, dns, "hello.test"); err != nil || strings.Count(out.String(), "127.0.0.1:") != 2 {
		t.Error(out.String(), err)
	}
	if err := printEndpoints(&out, dns, "nothing.test"); err == nil {
		t.Error("looking up an unknown name succeeded")
	}
	if err := fetch(&out, &client, "http://nothing.test/"); err == nil {
		t.Error("fetching from an unknown service succeeded")
	}
}

// refusingAddress returns an address that refuses connections. A connection that stays open on the
// port keeps the kernel from giving it to another listener.
func refusingAddress(t *testing.T) *net.TCPAddr {
	t.Helper()
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer listener.Close()
	client, err := net.Dial("tcp", listener.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { client.Close() })
	server, err := listener.Accept()
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { server.Close() })
	return listener.Addr().(*net.TCPAddr)
}
