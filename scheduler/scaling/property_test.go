package scaling_test

import (
	"math"
	"math/rand/v2"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/scheduler/scaling"
)

// For any rules and metrics, including missing ones: the limits hold, no scale-down goes below the
// latest need or happens without all metrics, and equal inputs give equal decisions.
func TestDecideInvariants(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		figure := rapid.OneOf(rapid.Float64Range(-10, 1000), rapid.SampledFrom([]float64{0, math.NaN(), math.Inf(1), math.Inf(-1), 1e300}))
		rules := &cluster.ScalingRules{Interval: 10 * time.Second, Cooldown: time.Duration(rapid.IntRange(0, 120).Draw(t, "cooldown")) * time.Second}
		for range rapid.IntRange(1, 3).Draw(t, "checks") {
			s := cluster.ScalingStrategy{Target: rapid.Float64Range(0.5, 100).Draw(t, "target"), Tolerance: 0.01, Trigger: 1,
				Name: rapid.SampledFrom([]string{cluster.ScaleToTarget, cluster.ScalePerInstance, cluster.ScalePassThrough, cluster.ScaleFixed, cluster.ScaleByThreshold}).Draw(t, "strategy")}
			s.Value = s.Target
			if s.Name == cluster.ScaleByThreshold {
				s.Lower, s.Delta = &s.Target, new(float64(rapid.IntRange(-3, 3).Draw(t, "delta")))
			}
			rules.Checks = append(rules.Checks, cluster.ScalingCheck{Name: "c", Source: cluster.ScalingSourceUse, Strategy: s,
				Together: rapid.SampledFrom([]string{"", "a"}).Draw(t, "group")})
		}
		in := scaling.Input{Now: time.Unix(1e9, 0), Rules: rules, Min: rapid.IntRange(0, 5).Draw(t, "min")}
		in.Max = in.Min + rapid.IntRange(0, 20).Draw(t, "more")
		in.Count = rapid.IntRange(0, 30).Draw(t, "count")
		for range rapid.IntRange(1, 60).Draw(t, "looks") {
			in.Now = in.Now.Add(rules.Interval)
			in.Figures = nil
			missing := false
			for _, c := range rules.Checks {
				f := scaling.Metric{Value: figure.Draw(t, "figure")}
				if rapid.IntRange(0, 9).Draw(t, "fails") == 0 {
					f.Missing = "refused"
				}
				missing = missing || c.Strategy.Name != cluster.ScaleFixed && (f.Missing != "" || math.IsNaN(f.Value) || math.IsInf(f.Value, 0))
				in.Figures = append(in.Figures, f)
			}
			d := scaling.Decide(in)
			if again := scaling.Decide(in); again.Count != d.Count || again.Why != d.Why {
				t.Fatalf("equal inputs gave %+v and %+v", d, again)
			}
			within := in.Count >= in.Min && in.Count <= in.Max
			switch {
			case d.Count < in.Min || d.Count > in.Max:
				t.Fatalf("count = %d, want %d to %d", d.Count, in.Min, in.Max)
			case within && missing && d.Count < in.Count:
				t.Fatalf("%d → %d without a metric: %s", in.Count, d.Count, d.Why)
			case within && d.Count < in.Count && in.Now.Sub(in.Changed) < rules.Cooldown:
				t.Fatalf("%d → %d within the cooldown", in.Count, d.Count)
			case d.Count != in.Count && d.Why == "":
				t.Fatalf("%d → %d without a reason", in.Count, d.Count)
			}
			if d.Count != in.Count {
				in.Count, in.Changed = d.Count, in.Now
			}
			in.Past = d.Past
			for len(in.Running) < in.Count {
				in.Running = append(in.Running, in.Now)
			}
			in.Running = in.Running[:in.Count]
		}
	})
}

// This compares a simulated day with an oracle that always has exactly the needed count. The day
// has a night and a noon, a rush at nine that doubles the load, noise, and allocations that take 30
// seconds to start. The autoscaler uses at most 10% more allocation-hours, and meets the need
// within one evaluation.
func TestSimulatedDay(t *testing.T) {
	w := newGroupSim(t, "scaling {\n min = 2\n max = 400\n policy {\n check \"cpu\" {\n query = \"avg_cpu-allocated\"\n strategy \"target-value\" {\n target = 70\n }\n }\n }\n}\n")
	rng := rand.New(rand.NewPCG(1, 2))
	w.in.Now = w.in.Now.Truncate(24 * time.Hour)
	w.in.Count, w.in.Running = 20, nil
	for range w.in.Count {
		w.in.Running = append(w.in.Running, w.in.Now.Add(-time.Hour))
	}
	const start = 30 * time.Second
	needed, had, changes, before := 0.0, 0.0, 0, 0
	for look := range 24 * 360 {
		hour := float64(look) / 360
		work := 50 - 30*math.Cos(2*math.Pi*hour/24) // in fully busy allocations
		if hour >= 9 && hour < 11 {
			work *= 2
		}
		work *= 1 + 0.02*rng.NormFloat64()
		need := max(int(math.Ceil(work/0.7/1.01)), w.in.Min) // within the tolerance
		if have := w.in.Count; have < min(need, before) {
			t.Fatalf("%.2f h: count = %d, want at least the lower of %d (needed now) and %d (needed before)", hour, have, need, before)
		}
		before = need

		w.in.Now = w.in.Now.Add(w.in.Rules.Interval)
		running := 0
		for _, since := range w.in.Running {
			if !w.in.Now.Before(since) {
				running++
			}
		}
		w.in.Figures = []scaling.Metric{{Value: min(100*work/float64(running), 400), Of: running}}
		d := scaling.Decide(w.in)
		if d.Count != w.in.Count {
			changes++
			w.in.Count, w.in.Changed = d.Count, w.in.Now
		}
		w.in.Past = d.Past
		for len(w.in.Running) < w.in.Count {
			w.in.Running = append(w.in.Running, w.in.Now.Add(start))
		}
		w.in.Running = w.in.Running[:w.in.Count]
		needed += float64(need)
		had += float64(w.in.Count)
	}
	t.Logf("%.0f allocation-hours, %.1f %% more than the oracle's %.0f, in %d changes", had/360, 100*(had/needed-1), needed/360, changes)
	if had > 1.1*needed {
		t.Errorf("%.0f allocation-hours, want at most 1.1 times %.0f", had/360, needed/360)
	}
}
