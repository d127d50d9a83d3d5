package tunnel

import (
	"net/netip"
	"path/filepath"
	"slices"
	"testing"
)

func TestNATStateIsPersisted(t *testing.T) {
	dir := t.TempDir()
	heard := []string{"1a2b3c4d", "5e6f7a8b"}
	expect := func(what string, want netip.AddrPort) {
		t.Helper()
		if seen, got := loadNATState(dir); seen != want || !slices.Equal(got, heard) {
			t.Errorf("%s: observed address %v, reachable peers %q; want %v, %q", what, seen, got, want, heard)
		}
	}
	for _, seen := range []netip.AddrPort{{}, netip.MustParseAddrPort("203.0.113.1:51820"), netip.MustParseAddrPort("[2001:db8::1]:51820")} {
		if err := saveNATState(dir, seen, heard); err != nil {
			t.Fatal(err)
		}
		expect(seen.String(), seen)
	}
	if err := writeStateFile(filepath.Join(dir, natStateFile), "invalid AddrPort 1a2b3c4d 5e6f7a8b"); err != nil {
		t.Fatal(err)
	}
	expect("an older file", netip.AddrPort{})
}
