package scaling

import (
	"fmt"
	"math"
	"slices"

	"github.com/cluster/cluster/cluster"
)

const (
	// LeastUses is of how many looks at an instance something is concluded.
	LeastUses = 30
	// minSizeChange is by which part another size must differ to be worth a word.
	minSizeChange = 0.1
)

// Sizing is what is known of what a task reserves, and uses.
type Sizing struct {
	Parts    []float64 // see cluster.SizingRules
	Uses     []float64 // what instances used, in the unit of Reserved
	Reserved int
	Min, Max *int64
	Memory   bool // a tenth more is left free, as what has none is killed
}

// Size is what the task should reserve, and why; 0 where that is what it does, more or less, or where too little is known.
func Size(in Sizing) (size int, why string) {
	if len(in.Uses) < LeastUses {
		return 0, ""
	}
	sorted := slices.Sorted(slices.Values(in.Uses))
	need := 0.0
	for _, part := range in.Parts {
		text, use := "on average", 0.0
		if part < 0 {
			for _, u := range sorted {
				use += u / float64(len(sorted))
			}
		} else {
			use = sorted[max(0, int(math.Ceil(part*float64(len(sorted))))-1)]
			text = fmt.Sprintf("or less %s %% of the time", formatValue(100*part))
			if part == 1 {
				text = "at peak"
			}
		}
		if use >= need {
			need, why = use, fmt.Sprintf("it uses %s %s", formatValue(math.Ceil(use)), text)
		}
	}
	if in.Memory {
		need *= 1.1
	}
	size = max(1, int(math.Ceil(need)))
	if in.Min != nil {
		size = max(size, int(*in.Min))
	}
	if in.Max != nil {
		size = min(size, int(*in.Max))
	}
	if Alike(size, in.Reserved) {
		return 0, ""
	}
	return size, fmt.Sprintf("%s, based on %d samples", why, len(in.Uses))
}

// Alike reports whether two sizes are the same, more or less.
func Alike(a, b int) bool { return math.Abs(float64(a-b)) <= minSizeChange*float64(b) }

// Uses of cpu and memory in the units that tasks reserve them in.
func Uses(u cluster.ResourceUsage) (mhz, mb float64) {
	return u.CpuStats.TotalTicks, float64(max(u.MemoryStats.Usage, u.MemoryStats.RSS)) / (1 << 20)
}
