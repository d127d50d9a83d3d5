package network

import (
	"maps"
	"net/netip"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

func TestLargeConntrackTableIsDumpedWithFilters(t *testing.T) {
	service, backend, holder := netip.MustParseAddr("10.1.0.1"), netip.MustParseAddr("10.2.0.1"), netip.MustParseAddr("10.2.0.2")
	gone := map[serviceBackend]time.Time{{service, netip.AddrPortFrom(backend, 80)}: {}, {service, netip.AddrPortFrom(holder, 0)}: {}}
	for size, want := range map[int]map[conntrackFilter]bool{
		100: {{family: unix.AF_INET}: true, {family: unix.AF_INET6}: true},
		100_000: {
			{family: unix.AF_INET, replySrc: backend}: true,
			{family: unix.AF_INET, replySrc: holder}:  true,
			{family: unix.AF_INET, origSrc: holder}:   true, // flows that the holder of a fixed address started
		},
	} {
		if got := staleFlowFilters(nil, nil, gone, size); !maps.Equal(got, want) {
			t.Errorf("with %d entries, the filters are %+v, want %+v", size, got, want)
		}
	}
}
