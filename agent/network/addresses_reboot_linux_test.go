package network

import (
	"errors"
	"net/netip"
	"os"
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

// A power loss leaves the records of the last seconds empty, because they are not synced.
func TestAddressesAreNotReusedAfterPowerLoss(t *testing.T) {
	dir, used := t.TempDir(), map[netip.Addr]int{}
	for boot, count := range []int{1, 2, 9, 10, 30, 3} {
		n, err := Open(Config{Dir: dir})
		if err != nil {
			t.Fatal(err)
		}
		n.prefixes = []netip.Prefix{netip.MustParsePrefix("10.9.0.0/24")}
		for i := range count {
			r := networkRecord{Spec: Spec{Alloc: cluster.ID{1, byte(boot), byte(i)}}}
			if r.Addresses, err = n.allocateAddrsLocked(); err != nil {
				t.Fatal(err)
			}
			if err := errors.Join(n.writeFiles(r), os.Truncate(n.statePath(r.Alloc.String()+".json"), 0)); err != nil {
				t.Fatal(err)
			}
			if before, found := used[r.Addresses[0]]; found {
				t.Fatalf("boot %d reuses %s of boot %d", boot, r.Addresses[0], before)
			}
			used[r.Addresses[0]] = boot
		}
	}
}
