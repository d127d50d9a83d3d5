package allocnet

import (
	"fmt"
	"log/slog"
	"maps"
	"net/netip"
	"path/filepath"
	"testing"

	"github.com/cluster/cluster/cluster"
)

func servicesNamed(from, to int) (all []cluster.VIPService) {
	for i := from; i < to; i++ {
		all = append(all, cluster.VIPService{ServiceName: cluster.ServiceName{Namespace: "default", Service: fmt.Sprint("s", i)}})
	}
	return all
}

// A service keeps its address while others come and go, until the range is full.
func TestServiceIPsAreStable(t *testing.T) {
	file := filepath.Join(t.TempDir(), "services.json")
	s := newServiceIPAllocator(file, slog.New(slog.DiscardHandler))
	first := s.assign(servicesNamed(0, 100))
	seen := map[netip.Addr]bool{}
	for _, address := range first {
		if !serviceRange.Contains(address) || seen[address] {
			t.Fatalf("%s is assigned twice or is outside %s", address, serviceRange)
		}
		seen[address] = true
	}
	if len(seen) != 100 {
		t.Fatalf("%d of 100 services have an address", len(seen))
	}
	s = newServiceIPAllocator(file, slog.New(slog.DiscardHandler))
	later := s.assign(servicesNamed(50, 200))
	for name, address := range first {
		if later[name] != address {
			t.Errorf("address of %v changed from %s to %s", name, address, later[name])
		}
	}
	capacity := 1<<(32-serviceRange.Bits()) - 2
	full, _ := assignServiceIPs(later, servicesNamed(1000, 1000+capacity))
	if len(full) != capacity {
		t.Errorf("%d of %d services have an address", len(full), capacity)
	}
	if again, changed := assignServiceIPs(full, servicesNamed(1000, 1000+capacity)); changed || !maps.Equal(again, full) {
		t.Error("unchanged services got different addresses")
	}
	if over, _ := assignServiceIPs(full, servicesNamed(1000, 1010+capacity)); len(over) != capacity {
		t.Errorf("%d services have an address, want %d", len(over), capacity)
	}
}
