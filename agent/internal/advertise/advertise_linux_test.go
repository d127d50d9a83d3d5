package advertise

import (
	"net/netip"
	"strings"
	"testing"
)

func TestShouldSwitchAddress(t *testing.T) {
	for _, c := range []struct {
		advertised, defaultSource, local string
		want                             bool
	}{
		{"10.0.0.1", "10.0.0.1", "127.0.0.1 10.0.0.1", false},
		{"10.0.0.1", "10.0.0.2", "127.0.0.1 10.0.0.2", true},
		{"10.0.0.1", "10.9.0.2", "127.0.0.1 10.0.0.1 10.9.0.2", false}, // a new route, such as a VPN; the old address still works
		{"10.0.0.1", "127.0.0.1", "127.0.0.1", false},                  // no network: the old address may return
		{"127.0.0.1", "10.0.0.1", "127.0.0.1 10.0.0.1", true},
		{"fd77::1", "fd77::2", "::1 fd77::2", true},
		{"10.0.0.1", "10.0.0.2", "", false},
	} {
		var local []netip.Addr
		for _, text := range strings.Fields(c.local) {
			local = append(local, netip.MustParseAddr(text))
		}
		if got := shouldSwitch(netip.MustParseAddr(c.advertised), netip.MustParseAddr(c.defaultSource), local); got != c.want {
			t.Errorf("advertised %s, default source %s, local %s: shouldSwitch = %t, want %t", c.advertised, c.defaultSource, c.local, got, c.want)
		}
	}
}
