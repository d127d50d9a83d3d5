package history

import (
	"fmt"
	"math"
	"slices"
	"testing"
)

func TestPackPrecision(t *testing.T) {
	for value, exact := range map[float64]bool{0: true, 0.25: true, 1: true, 31: true, 100: false, 99.99: false, 2_047: false, 123_456_789: false, 3 << 40: false, 1e19: false} {
		got := unpack(pack(value))
		if exact && got != value || math.Abs(got-value) > value/2000 {
			t.Errorf("round trip changed %g to %g", value, got)
		}
	}
	for _, value := range []float64{-1, math.NaN()} {
		if got := unpack(pack(value)); got != Unknown {
			t.Errorf("%g became %g, want Unknown", value, got)
		}
	}
	if got := unpack(pack(math.Inf(1))); math.Abs(got-maxValue) > maxValue/2000 {
		t.Errorf("infinity was stored as %g, want the maximum", got)
	}
	before := -1.0
	for p := range uint16(pack(maxValue)) { // every bit pattern is a distinct number
		value := unpack(p)
		if value <= before || pack(value) != p {
			t.Fatalf("%#x unpacks to %g after %g and repacks to %#x, want rising values and a round trip", p, value, before, pack(value))
		}
		before = value
	}
}

func readAll(b *Store[string, string], owner string) map[string][]float64 {
	all := map[string][]float64{}
	b.Read(owner, func(name string, values []float64) { all[name] = values })
	return all
}

func TestStoreKeepsNewestValues(t *testing.T) {
	var b Store[string, string]
	for i := range 3 {
		b.Next()
		b.Add("web", "cpu", float64(i))
	}
	b.Next()
	b.Next()
	b.Add("web", "memory", 5)
	b.Add("web", "network", Unknown)
	if got := readAll(&b, "web"); len(got) != 2 || !slices.Equal(got["cpu"], []float64{0, 1, 2, Unknown, Unknown}) || !slices.Equal(got["memory"], []float64{5}) {
		t.Errorf("after a pause: %v, want unknown values in the gap", got)
	}
	b.Add("web", "cpu", 7)
	if got := readAll(&b, "web")["cpu"]; !slices.Equal(got, []float64{0, 1, 2, Unknown, 7}) {
		t.Errorf("after a value that follows a pause: %v, want 0, 1, 2, unknown, 7", got)
	}
	for i := range 2*MaxPoints + 9 {
		b.Next()
		b.Add("web", "cpu", float64(i%32))
	}
	got := readAll(&b, "web")["cpu"]
	if last := 2*MaxPoints + 8; len(got) != MaxPoints || got[MaxPoints-1] != float64(last%32) || got[0] != float64((last-MaxPoints+1)%32) {
		t.Errorf("a full series has %d values, from %g to %g; want the newest %d", len(got), got[0], got[len(got)-1], MaxPoints)
	}
	if size := 2 * cap(b.owners["web"].series[0].packed); size > 1600 {
		t.Errorf("a full series takes %d bytes, want at most 1600", size)
	}
	for range MaxPoints - 1 {
		b.Next()
	}
	if len(readAll(&b, "web")) == 0 {
		t.Error("an inactive series expired too early")
	}
	b.Next()
	if len(b.Owners()) != 0 || b.count != 0 {
		t.Errorf("after expiry: owners %v, %d series; want none", b.Owners(), b.count)
	}
}

func TestFullStoreEvictsOldestInactiveOwner(t *testing.T) {
	var b Store[string, string]
	b.Next()
	b.Add("first", "cpu", 1)
	b.Next()
	b.Add("second", "cpu", 1)
	b.Next()
	b.Next()
	for i := range MaxSeries - 2 {
		if !b.Add(fmt.Sprint(i), "cpu", 1) {
			t.Fatalf("series %d was refused", i+2)
		}
	}
	if !b.Add("new", "cpu", 1) || readAll(&b, "first")["cpu"] != nil || readAll(&b, "second")["cpu"] == nil {
		t.Error("the oldest inactive owner was not evicted first")
	}
	if !b.Add("newer", "cpu", 1) || b.Add("newest", "cpu", 1) || b.count != MaxSeries {
		t.Errorf("%d series, want %d", b.count, MaxSeries)
	}
	if !b.Add("new", "cpu", 2) || !slices.Equal(readAll(&b, "new")["cpu"], []float64{1}) {
		t.Errorf("after a second value in one interval: %v, want only the first", readAll(&b, "new"))
	}
}
