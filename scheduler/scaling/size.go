// This file recommends a task's CPU and memory reservation from its usage.

package scaling

import (
	"fmt"
	"math"
	"slices"

	"github.com/cluster/cluster/cluster"
)

const (
	// MinSamples is the minimum number of samples for a recommendation.
	MinSamples = 30
	// minSizeChange is the smallest relative change that is worth recommending.
	minSizeChange = 0.1
)

// Sizing holds a task's reservation and its observed usage.
type Sizing struct {
	Parts    []float64 // see cluster.SizingRules
	Uses     []float64 // usage samples, in the unit of Reserved
	Reserved int
	Min, Max *int64
	Memory   bool // add 10% headroom, because exceeding memory kills the task
}

// Size returns the recommended reservation and the reason. It returns 0 if the current one is about
// right, or there are too few samples.
func Size(in Sizing) (size int, why string) {
	if len(in.Uses) < MinSamples {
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

// Alike reports whether two sizes are nearly equal.
func Alike(a, b int) bool { return math.Abs(float64(a-b)) <= minSizeChange*float64(b) }

// Uses returns CPU and memory usage in the units of a reservation.
func Uses(u cluster.ResourceUsage) (mhz, mb float64) {
	return u.CpuStats.TotalTicks, float64(max(u.MemoryStats.Usage, u.MemoryStats.RSS)) / (1 << 20)
}
