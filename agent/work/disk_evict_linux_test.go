package work

import "testing"

func TestPickEvictionVictim(t *testing.T) {
	const mb = 1 << 20
	for _, c := range []struct {
		name string
		free int64
		all  []diskUsage
		want int
	}{
		{"none with enough free space", 1024, []diskUsage{{50000, 300}}, -1},
		{"largest excess, not largest usage", 900, []diskUsage{{2000, 300}, {40000, 39000}, {5000, 300}}, 2},
		{"none within its limit", 0, []diskUsage{{40000, 40000}}, -1},
		{"none that uses less than is free", 900, []diskUsage{{1100, 300}}, -1},
		{"same allocation with less free space", 700, []diskUsage{{1100, 300}}, 0},
		{"none whose eviction frees little", 0, []diskUsage{{500, 300}}, -1},
	} {
		for i, w := range c.all {
			c.all[i] = diskUsage{w.used * mb, w.size * mb}
		}
		if got := (diskSpace{total: 100000 * mb, free: c.free * mb}).pickVictim(c.all); got != c.want {
			t.Errorf("%s: victim = %d, want %d", c.name, got, c.want)
		}
	}
}
