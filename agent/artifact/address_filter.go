// This file blocks downloads from loopback, link-local and cloud metadata addresses, to prevent
// server-side request forgery (SSRF).

package artifact

import (
	"encoding/binary"
	"fmt"
	"net/netip"
)

// blockedNetworks lists the networks that artifacts must not come from, with a description of each.
var blockedNetworks = []struct {
	network netip.Prefix
	what    string
}{
	{netip.MustParsePrefix("0.0.0.0/8"), "not a valid server address"},
	{netip.MustParsePrefix("127.0.0.0/8"), "a loopback address"},
	{netip.MustParsePrefix("169.254.0.0/16"), "a link-local address, used by cloud metadata services"},
	{netip.MustParsePrefix("224.0.0.0/4"), "multicast"},
	{netip.MustParsePrefix("240.0.0.0/4"), "not a valid server address"},
	{netip.MustParsePrefix("::/128"), "not a valid server address"},
	{netip.MustParsePrefix("::1/128"), "a loopback address"},
	{netip.MustParsePrefix("fe80::/10"), "a link-local address, used by cloud metadata services"},
	{netip.MustParsePrefix("ff00::/8"), "multicast"},

	// Cloud metadata services, which hand out the host's credentials, at ordinary-looking
	// addresses.
	{netip.MustParsePrefix("100.100.100.200/32"), "a cloud metadata service"},
	{netip.MustParsePrefix("168.63.129.16/32"), "a cloud metadata service"},
	{netip.MustParsePrefix("192.0.0.192/32"), "a cloud metadata service"},
	{netip.MustParsePrefix("fd00:42::42/128"), "a cloud metadata service"},
	{netip.MustParsePrefix("fd00:ec2::/32"), "a cloud metadata service"},
	{netip.MustParsePrefix("fd20:ce::254/128"), "a cloud metadata service"},
}

// ipv4Embeddings lists the IPv6 networks that embed an IPv4 address, with its byte offset.
var ipv4Embeddings = []struct {
	network netip.Prefix
	at      int
	flipped bool // the address's bits are inverted
}{
	{netip.MustParsePrefix("::/96"), 12, false},
	{netip.MustParsePrefix("::ffff:0:0:0/96"), 12, false},
	{netip.MustParsePrefix("64:ff9b::/96"), 12, false},
	{netip.MustParsePrefix("64:ff9b:1::/48"), 12, false},
	{netip.MustParsePrefix("2002::/16"), 2, false},
	{netip.MustParsePrefix("2001::/32"), 12, true},
}

// CheckAddress returns an error for an address that artifacts must not come from: loopback,
// link-local, cloud metadata and non-unicast addresses, including their IPv6-embedded forms. It
// only inspects the address and makes no connection.
func CheckAddress(a netip.Addr) error {
	if !a.IsValid() {
		return fmt.Errorf("it is not an IP address")
	}
	plain := a.WithZone("").Unmap()
	for _, c := range blockedNetworks {
		if c.network.Contains(plain) {
			return fmt.Errorf("it is %s", c.what)
		}
	}
	for _, c := range ipv4Embeddings {
		if !c.network.Contains(plain) {
			continue
		}
		bytes := plain.As16()
		inner := binary.BigEndian.Uint32(bytes[c.at:])
		if c.flipped {
			inner = ^inner
		}
		if err := CheckAddress(netip.AddrFrom4([4]byte(binary.BigEndian.AppendUint32(nil, inner)))); err != nil {
			return fmt.Errorf("%s maps to another address: %w", a, err)
		}
	}
	return nil
}
