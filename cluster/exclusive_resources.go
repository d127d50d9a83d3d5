package cluster

import (
	"slices"
	"strconv"
	"strings"
)

// Units is a sorted multiset of a node's exclusive resources, which belong to one task at a time:
// cores ("core/3") and devices ("device/nvidia/gpu/T4/GPU-1"). A unit appears twice while a newer
// allocation waits for an older one to release it. Values are immutable.
type Units []string

const coreUnit = "core/"

// UnitsOf returns the cores and devices in the grants.
func UnitsOf(grants []Grant) Units {
	var units Units
	for _, g := range grants {
		for _, core := range g.Cores {
			units = append(units, coreUnit+strconv.Itoa(core))
		}
		for _, d := range g.Devices {
			for _, id := range d.DeviceIDs {
				units = append(units, d.Unit(id))
			}
		}
	}
	slices.Sort(units)
	return units
}

// Units returns the cores and devices that the allocation's tasks hold.
func (a *Allocation) Units() Units { return UnitsOf(a.Grants()) }

// Has reports whether the unit is held.
func (u Units) Has(unit string) bool {
	_, found := slices.BinarySearch(u, unit)
	return found
}

// Plus returns the sum of both multisets.
func (u Units) Plus(more Units) Units {
	if len(more) == 0 {
		return u
	}
	all := slices.Concat(u, more)
	slices.Sort(all)
	return all
}

// Minus removes one occurrence of each given unit.
func (u Units) Minus(less Units) Units {
	if len(less) == 0 {
		return u
	}
	rest := slices.Clone(u)
	for _, unit := range less {
		if i, found := slices.BinarySearch(rest, unit); found {
			rest = slices.Delete(rest, i, i+1)
		}
	}
	return rest
}

// Cores returns the number of distinct cores.
func (u Units) Cores() int {
	n := 0
	for i, unit := range u {
		if strings.HasPrefix(unit, coreUnit) && (i == 0 || u[i-1] != unit) {
			n++
		}
	}
	return n
}

// FreeCores returns the node's cores that are neither held nor reserved, in ascending order.
func (n *Node) FreeCores(held Units) []int {
	var free []int
	for _, core := range n.NodeResources.Cpu.ReservableCpuCores {
		if !slices.Contains(n.ReservedResources.Cpu.ReservableCpuCores, core) && !held.Has(coreUnit+strconv.Itoa(core)) {
			free = append(free, core)
		}
	}
	return free
}

// CoreMHz returns the MHz of one core, or 0 if the node reports no core count.
func (n *Node) CoreMHz() int {
	if n.NodeResources.Cpu.TotalCpuCores <= 0 {
		return 0
	}
	return n.NodeResources.Cpu.CpuShares / n.NodeResources.Cpu.TotalCpuCores
}

// AttributeNUMACores is the node attribute that lists the cores of each NUMA node, such as "0-3;4-7",
// if there are several.
const AttributeNUMACores = "numa.cores"

// NUMANodes returns the cores of each NUMA node. Without NUMA information, all cores form one node.
func (n *Node) NUMANodes() [][]int {
	text := n.Attributes[AttributeNUMACores]
	if text == "" {
		return [][]int{n.NodeResources.Cpu.ReservableCpuCores}
	}
	var numaNodes [][]int
	for part := range strings.SplitSeq(text, ";") {
		numaNodes = append(numaNodes, ParseCoreList(part))
	}
	return numaNodes
}

// ParseCoreList parses the format of CoreList and the kernel, up to 65536 cores. It returns nil for
// invalid input.
func ParseCoreList(text string) []int {
	var cores []int
	for part := range strings.SplitSeq(strings.TrimSpace(text), ",") {
		low, high, isRange := strings.Cut(part, "-")
		first, err := strconv.ParseUint(low, 10, 16)
		last := first
		if isRange && err == nil {
			last, err = strconv.ParseUint(high, 10, 16)
		}
		if err != nil {
			return nil
		}
		for core := first; core <= last && len(cores) <= 1<<16; core++ {
			cores = append(cores, int(core))
		}
	}
	return cores
}

// CoreList formats core numbers as the kernel does, such as "0-2,7".
func CoreList(cores []int) string {
	var parts []string
	for i := 0; i < len(cores); {
		last := i
		for last+1 < len(cores) && cores[last+1] == cores[last]+1 {
			last++
		}
		text := strconv.Itoa(cores[i])
		if last > i {
			text += "-" + strconv.Itoa(cores[last])
		}
		parts = append(parts, text)
		i = last + 1
	}
	return strings.Join(parts, ",")
}
