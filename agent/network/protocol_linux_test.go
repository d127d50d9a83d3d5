package network

import (
	"net/netip"
	"strings"
	"testing"
)

func TestPortIsPublishedOnlyForItsProtocol(t *testing.T) {
	host := newTestHost(t)
	host.run()
	loopback := netip.MustParseAddr("127.0.0.1")
	_, made := host.join(Port{Port: 5000, To: 1, Protocol: "tcp"}, Port{Port: 5000, To: 2, Protocol: "udp"},
		Port{Port: 5001, To: 1, Protocol: "tcp"}, Port{Address: node4, Port: 5002, To: 2, Protocol: "udp"})
	host.serveName(made.Namespace, "one", 1)
	host.serveName(made.Namespace, "two", 2)
	for namespace, address := range map[string]netip.Addr{host.client: node4, hostNamespace: loopback} {
		for protocol, want := range map[string]string{"tcp": "one ", "udp": "two "} {
			host.eventually(protocol+" reaches "+want, func() bool { return strings.HasPrefix(host.tryQuery(namespace, protocol, address, 5000), want) })
		}
		if got := host.tryQuery(namespace, "udp", address, 5001) + host.tryQuery(namespace, "tcp", address, 5002); got != "" {
			t.Errorf("%s responds to the wrong protocol: %q", address, got)
		}
	}
	if got := host.query(host.client, "udp", node4, 5002); !strings.HasPrefix(got, "two ") {
		t.Errorf("the port on one address responds with %q, want a response from two", got)
	}
}
