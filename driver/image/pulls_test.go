package image

import "testing"

func TestProgressShowsPercentageOnlyOfKnownTotal(t *testing.T) {
	var p Progress
	for _, step := range []struct {
		layer          string
		current, total int64
		done           bool
		want           string
	}{
		{"a", 0, 0, false, "0 of 1 layers"},
		{"b", 1e6, 4e6, false, "0 of 2 layers, 1.0 MB"},
		{"a", 3e6, 0, false, "0 of 2 layers, 4.0 MB"},
		{"a", -1, 0, true, "1 of 2 layers, 57 % of 7.0 MB"},
		{"b", -1, 0, true, "2 of 2 layers, 100 % of 7.0 MB"},
	} {
		if p.Layer(step.layer, step.current, step.total, step.done); p.String() != step.want {
			t.Errorf("got %q, want %q", p.String(), step.want)
		}
	}
}
