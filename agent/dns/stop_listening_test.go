package dns_test

import (
	"net"
	"testing"

	upstream "github.com/miekg/dns"
)

func TestStopListening(t *testing.T) {
	srv := startServer(t, nil)
	const second = "127.0.0.2:0"
	if err := srv.server.Listen(second); err != nil {
		t.Fatal(err)
	}
	address := srv.server.Addresses()[1].String()
	srv.server.StopListening(second)
	if all := srv.server.Sockets(); len(all) != 1 || len(srv.server.Addresses()) != 1 {
		t.Errorf("the server still has the sockets %v", all)
	}
	stream, err := net.Listen("tcp", address)
	if err != nil {
		t.Fatal(err)
	}
	defer stream.Close()
	packets, err := net.ListenPacket("udp", address)
	if err != nil {
		t.Fatal(err)
	}
	defer packets.Close()
	for _, network := range []string{"udp", "tcp"} {
		if got := srv.query(t, network, "none.cluster.internal.", upstream.TypeA); got.Rcode != upstream.RcodeNameError {
			t.Errorf("the other address responds over %s with %v, want NXDOMAIN", network, got)
		}
	}
}
