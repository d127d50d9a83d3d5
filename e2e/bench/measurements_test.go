package main

import (
	"strings"
	"testing"
)

func TestVerdictIgnoresNoise(t *testing.T) {
	for _, c := range []struct {
		name          string
		before, after []float64
		unit, want    string
	}{
		{"slower", []float64{1, 2, 3}, []float64{4, 5, 6}, "ms", "worse"},
		{"faster", []float64{4, 5, 6}, []float64{1, 2, 3}, "ms", "better"},
		{"higher rate", []float64{1, 2, 3}, []float64{4, 5, 6}, unitRate, "better"},
		{"lower rate", []float64{4, 5, 6}, []float64{1, 2, 3}, unitRate, "worse"},
		{"overlapping ranges", []float64{1, 2, 5}, []float64{4, 5, 6}, "ms", ""},
		{"small difference", []float64{100, 100, 100}, []float64{101, 101, 101}, "MB", ""},
		{"too few rounds", []float64{1}, []float64{9}, "ms", ""},
	} {
		if got := verdict(c.before, c.after, c.unit); got != c.want {
			t.Errorf("%s: got %q, want %q", c.name, got, c.want)
		}
	}
}

func TestComparisonPrintsMediansAndRatios(t *testing.T) {
	rounds := func(values ...float64) (s samples) {
		for _, v := range values {
			s = append(s, []measurement{{"request", "ms", v}})
		}
		return s
	}
	var out strings.Builder
	if err := printComparison(&out, "abc1234", rounds(25, 120, 20), rounds(0.5, 0.25, 1)); err != nil {
		t.Fatal(err)
	}
	want := "median (range) of 3  abc1234                this tree               ratio\n" +
		"request              25.0 ms (20.0 to 120)  0.50 ms (0.25 to 1.00)  0.02 better\n"
	if out.String() != want {
		t.Errorf("got\n%swant\n%s", &out, want)
	}
}
