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
		{"nobody while there is room", 1024, []diskUsage{{50000, 300}}, -1},
		{"who is furthest beyond its size, not who has most", 900, []diskUsage{{2000, 300}, {40000, 39000}, {5000, 300}}, 2},
		{"nobody who keeps to its size", 0, []diskUsage{{40000, 40000}}, -1},
		{"nobody who has taken less than is left", 900, []diskUsage{{1100, 300}}, -1},
		{"the same one when less is left", 700, []diskUsage{{1100, 300}}, 0},
		{"nobody whose end would help little", 0, []diskUsage{{500, 300}}, -1},
	} {
		for i, w := range c.all {
			c.all[i] = diskUsage{w.used * mb, w.size * mb}
		}
		if got := (diskSpace{total: 100000 * mb, free: c.free * mb}).pickVictim(c.all); got != c.want {
			t.Errorf("%s: it is %d, not %d", c.name, got, c.want)
		}
	}
}
