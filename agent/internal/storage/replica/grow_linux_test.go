package replica

import "testing"

func TestSecondaryGrowsFirstAndOneGrowthAtATime(t *testing.T) {
	for _, test := range []struct {
		name                                string
		primary                             bool
		wanted, own, peer, filesystem, want int64
	}{
		{"secondary starts", false, 20, 10, 10, 0, 20},
		{"secondary waits for the previous growth", false, 30, 20, 10, 0, 20},
		{"secondary keeps its size after a withdrawal", false, 10, 20, 20, 0, 20},
		{"primary waits for the secondary", true, 20, 10, 10, 10, 10},
		{"primary follows the secondary", true, 30, 10, 20, 10, 20},
		{"primary waits for its file system", true, 30, 20, 30, 10, 20},
		{"creation was interrupted", true, 10, 0, 0, 0, 10},
	} {
		if got := nextCapacity(test.primary, test.wanted, test.own, test.peer, test.filesystem); got != test.want {
			t.Errorf("%s: got %d, want %d", test.name, got, test.want)
		}
	}
}
