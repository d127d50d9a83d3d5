package fingerprint

import (
	"reflect"
	"testing"

	"github.com/cluster/cluster/cluster"
)

// Reserving a core also reserves its MHz. Cores that the host does not have are ignored.
func TestReservedCores(t *testing.T) {
	addrs := cluster.NodeCPU{CpuShares: 4000, TotalCpuCores: 4, ReservableCpuCores: []int{0, 1, 2, 3}}
	for _, c := range []struct {
		cpu   int
		cores []int
		want  cluster.NodeCPU
	}{
		{500, nil, cluster.NodeCPU{CpuShares: 500}},
		{500, []int{0, 3, 9}, cluster.NodeCPU{CpuShares: 2000, ReservableCpuCores: []int{0, 3}}},
		{3000, []int{0}, cluster.NodeCPU{CpuShares: 3000, ReservableCpuCores: []int{0}}},
	} {
		got := reservedCPU(Config{Reserved: cluster.Capacity{CPU: c.cpu}, ReservedCores: c.cores}, addrs)
		if !reflect.DeepEqual(got, c.want) {
			t.Errorf("%d MHz and cores %v: reserved = %+v, want %+v", c.cpu, c.cores, got, c.want)
		}
		n := cluster.Node{NodeResources: cluster.NodeResources{Cpu: addrs}, ReservedResources: cluster.NodeReserved{Cpu: got}}
		if free := n.FreeCores(nil); len(free) != 4-len(got.ReservableCpuCores) {
			t.Errorf("cores %v: free cores = %v, want all unreserved cores", c.cores, free)
		}
	}
}

func TestCgroupLimitCapsTheDetectedMemory(t *testing.T) {
	ignore := func(string, string) {}
	host := fingerprintMemory(Config{}, ignore)
	for _, c := range []struct {
		limit            int64
		configured, want int
	}{{16 << 20, 0, 16}, {1 << 60, 0, host}, {16 << 20, 100, 100}} {
		if got := fingerprintMemory(Config{MemoryLimit: c.limit, Total: cluster.Capacity{MemoryMB: c.configured}}, ignore); got != c.want {
			t.Errorf("%+v: the node offers %d MB", c, got)
		}
	}
}
