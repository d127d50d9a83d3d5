package artifact

import (
	"net/netip"
	"testing"
)

// TestReachable only inspects addresses. It makes no connections.
func TestReachable(t *testing.T) {
	for text, want := range map[string]bool{
		"93.184.215.14": true, "10.0.0.7": true, "172.16.3.4": true, "192.168.1.20": true, "100.64.0.1": true,
		"2606:2800:21f:cb07:6820:80da:af6b:8b2c": true, "fd12:3456::1": true,
		"::ffff:10.0.0.7": true, "64:ff9b::5db8:d70e": true, "2002:5db8:d70e::1": true,

		"127.0.0.1": false, "127.8.9.10": false, "::1": false, "0.0.0.0": false, "0.1.2.3": false, "::": false,
		"169.254.169.254": false, "169.254.1.1": false, "fe80::1": false, "fe80::1%eth0": false, "febf::1": false,
		"224.0.0.1": false, "239.255.255.250": false, "ff02::1": false, "255.255.255.255": false, "240.0.0.1": false,
		"100.100.100.200": false, "168.63.129.16": false, "192.0.0.192": false, "fd00:ec2::254": false, "fd20:ce::254": false,

		"::ffff:127.0.0.1": false, "::ffff:169.254.169.254": false, "::127.0.0.1": false, "::ffff:0:127.0.0.1": false,
		"64:ff9b::7f00:1": false, "64:ff9b::a9fe:a9fe": false, "64:ff9b:1::7f00:1": false,
		"2002:7f00:1::1": false, "2002:a9fe:a9fe::": false, "2001:0:1:2:3:4:80ff:fffe": false,
	} {
		if err := CheckAddress(netip.MustParseAddr(text)); (err == nil) != want {
			t.Errorf("%s: %v, want it allowed: %v", text, err, want)
		}
	}
	if CheckAddress(netip.Addr{}) == nil {
		t.Error("the zero address is allowed, want an error")
	}
}
