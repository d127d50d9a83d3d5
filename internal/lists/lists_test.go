package lists

import (
	"slices"
	"testing"
	"time"
)

func TestAppendUniqueSkipsKnownAndRepeatedItems(t *testing.T) {
	if got, want := AppendUnique([]int{3, 1}, 2, 1, 2, 0), []int{3, 1, 2, 0}; !slices.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}

func TestStringsKeepsOrderAndIsNeverNil(t *testing.T) {
	if got, want := Strings([]time.Month{5, 3}), []string{"May", "March"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
	if Strings[time.Month](nil) == nil {
		t.Error("got nil, want an empty list")
	}
}

func TestKeyValuesSortsByKey(t *testing.T) {
	got := KeyValues(map[string]string{"A1": "", "A": "x=y"})
	if want := []string{"A=x=y", "A1="}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
	if got := KeyValues(map[string]string{}); got != nil {
		t.Errorf("got %q, want nil", got)
	}
}

func TestCompareBoolPutsFalseFirst(t *testing.T) {
	for pair, want := range map[[2]bool]int{{false, false}: 0, {false, true}: -1, {true, false}: 1, {true, true}: 0} {
		if got := CompareBool(pair[0], pair[1]); got != want {
			t.Errorf("%v: got %d, want %d", pair, got, want)
		}
	}
}

func TestCountAndFilterSelectMatches(t *testing.T) {
	list, isOdd := []int{2, 3, 4, 1}, func(n int) bool { return n%2 == 1 }
	if got := Count(list, isOdd); got != 2 {
		t.Errorf("counted %d, want 2", got)
	}
	if got := Filter(list, isOdd); !slices.Equal(got, []int{3, 1}) || list[0] != 2 {
		t.Errorf("got %v from %v, want [3 1] from an unchanged list", got, list)
	}
	if got := Filter(list[:1], isOdd); got != nil {
		t.Errorf("got %v, want nil", got)
	}
}
