package cluster

import (
	"slices"
	"strconv"
	"strings"
)

// Units are parts of a node that each belong to one task at a time: cores ("core/3") and devices ("device/nvidia/gpu/T4/GPU-1"), sorted. One that two
// instances hold, of which the newer waits for the older one's end, is there twice. A value is never modified.
type Units []string

const coreUnit = "core/"

// UnitsOf are what the grants hold.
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

// Units are what the allocation's tasks hold of their node.
func (a *Allocation) Units() Units { return UnitsOf(a.Grants()) }

// Has reports whether somebody holds the unit.
func (u Units) Has(unit string) bool {
	_, found := slices.BinarySearch(u, unit)
	return found
}

// Plus are both together.
func (u Units) Plus(more Units) Units {
	if len(more) == 0 {
		return u
	}
	all := slices.Concat(u, more)
	slices.Sort(all)
	return all
}

// Minus is what is left when one of each is given back.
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

// Cores is how many different cores are among them.
func (u Units) Cores() int {
	n := 0
	for i, unit := range u {
		if strings.HasPrefix(unit, coreUnit) && (i == 0 || u[i-1] != unit) {
			n++
		}
	}
	return n
}

// FreeCores are the numbers of the node's cores that nobody holds, in ascending order.
func (n *Node) FreeCores(held Units) []int {
	var free []int
	for _, core := range n.NodeResources.Cpu.ReservableCpuCores {
		if !slices.Contains(n.ReservedResources.Cpu.ReservableCpuCores, core) && !held.Has(coreUnit+strconv.Itoa(core)) {
			free = append(free, core)
		}
	}
	return free
}

// CoreMHz is what one core of the node counts; 0 if the node does not say how many it has.
func (n *Node) CoreMHz() int {
	if n.NodeResources.Cpu.TotalCpuCores <= 0 {
		return 0
	}
	return n.NodeResources.Cpu.CpuShares / n.NodeResources.Cpu.TotalCpuCores
}

// AttributeBoards is the attribute in which a node with several NUMA nodes tells the cores of each, such as "0-3;4-7".
const AttributeBoards = "numa.cores"

// Boards are the cores of each NUMA node of the machine, all of them where it has one or does not say.
func (n *Node) Boards() [][]int {
	text := n.Attributes[AttributeBoards]
	if text == "" {
		return [][]int{n.NodeResources.Cpu.ReservableCpuCores}
	}
	var numaNodes [][]int
	for part := range strings.SplitSeq(text, ";") {
		numaNodes = append(numaNodes, ParseCoreList(part))
	}
	return numaNodes
}

// ParseCoreList reads what CoreList writes, and the kernel; what is no list is empty. A machine has no more than 65536 cores.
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

// CoreList is numbers of cores in the kernel's form, such as "0-2,7".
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
