package network

import (
	"net/netip"
	"path/filepath"
	"slices"
	"testing"

	"github.com/cluster/cluster/cluster"
)

func TestAddressesFromBeforeARebootAreReusedLast(t *testing.T) {
	dir, before := t.TempDir(), networkRecord{Spec: Spec{Alloc: cluster.ID{1}}, Addresses: []netip.Addr{netip.MustParseAddr("10.9.0.2")}}
	if err := saveJSON(filepath.Join(dir, before.Alloc.String()+".json"), before); err != nil {
		t.Fatal(err)
	}
	n, err := Open(Config{Dir: dir})
	if err != nil {
		t.Fatal(err)
	}
	n.prefixes = []netip.Prefix{netip.MustParsePrefix("10.9.0.0/29")}
	var got []netip.Addr
	for addrs, err := n.allocateAddrsLocked(); err == nil; addrs, err = n.allocateAddrsLocked() {
		n.records[cluster.ID{2, byte(len(got))}] = networkRecord{Addresses: addrs}
		got = append(got, addrs...)
	}
	if len(got) < 2 || slices.Index(got, before.Addresses[0]) != len(got)-1 {
		t.Errorf("got %v, want %s last", got, before.Addresses[0])
	}
}
