package scaling

import "testing"

func TestSize(t *testing.T) {
	uses := make([]float64, 100)
	for i := range uses {
		uses[i] = float64(i + 1)
	}
	for _, c := range []struct {
		name string
		in   Sizing
		size int
		why  string
	}{
		{"too early", Sizing{Parts: []float64{1}, Uses: uses[:MinSamples-1], Reserved: 500}, 0, ""},
		{"all of it", Sizing{Parts: []float64{1}, Uses: uses, Reserved: 500}, 100, "it uses 100 at peak, based on 100 samples"},
		{"most of it", Sizing{Parts: []float64{0.95}, Uses: uses, Reserved: 500}, 95, "it uses 95 or less 95 % of the time, based on 100 samples"},
		{"the average", Sizing{Parts: []float64{-1}, Uses: uses, Reserved: 500}, 51, "it uses 51 on average, based on 100 samples"},
		{"the largest counts", Sizing{Parts: []float64{0.5, -1, 0.9}, Uses: uses, Reserved: 500}, 90, "it uses 90 or less 90 % of the time, based on 100 samples"},
		{"memory needs headroom", Sizing{Parts: []float64{1}, Uses: uses, Reserved: 500, Memory: true}, 111, "it uses 100 at peak, based on 100 samples"},
		{"within its limits", Sizing{Parts: []float64{1}, Uses: uses, Reserved: 500, Min: new(int64(200))}, 200, "it uses 100 at peak, based on 100 samples"},
		{"too small", Sizing{Parts: []float64{1}, Uses: uses, Reserved: 50, Max: new(int64(80))}, 80, "it uses 100 at peak, based on 100 samples"},
		{"no change needed", Sizing{Parts: []float64{1}, Uses: uses, Reserved: 105}, 0, ""},
	} {
		if size, why := Size(c.in); size != c.size || why != c.why {
			t.Errorf("%s: %d, %q; want %d, %q", c.name, size, why, c.size, c.why)
		}
	}
}
