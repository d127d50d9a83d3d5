package neighbor

import (
	"net/netip"
	"testing"
)

// FuzzParseClaim parses arbitrary frames, and checks the ones that this package builds.
func FuzzParseClaim(f *testing.F) {
	v4, v6, own := netip.MustParseAddr("192.0.2.9"), netip.MustParseAddr("2001:db8::9"), [6]byte{2, 1, 1, 1, 1, 1}
	for _, address := range []netip.Addr{v4, v6} {
		if got := ParseClaim(AnnounceFrame(address, own), address); got != own {
			f.Errorf("got %s is announced by %v, want %v", address, got, own)
		}
		if got := ParseClaim(ProbeFrame(address, own, [6]byte{}), address); got != ([6]byte{}) {
			f.Errorf("a probe for %s counts as a claim by %v", address, got)
		}
		f.Add(AnnounceFrame(address, own))
		f.Add(ProbeFrame(address, own, [6]byte{}))
	}
	f.Fuzz(func(t *testing.T, frame []byte) {
		ParseClaim(frame, v4)
		ParseClaim(frame, v6)
	})
}
