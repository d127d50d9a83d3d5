package supervise

import "testing"

func TestAncestryIsReadAgainAfterAnAncestorExits(t *testing.T) {
	type walk struct {
		task       string
		unreadable int
	}
	for _, c := range []struct {
		name  string
		walks []walk
		want  string
	}{
		{"a host process", []walk{{"", 0}}, ""},
		{"the supervisor adopts it meanwhile", []walk{{"", 7}, {unknownTask, 0}}, unknownTask},
		{"a hidden ancestor", []walk{{"", 7}, {"", 7}}, ""},
		{"ancestors keep exiting", []walk{{"", 1}, {"", 2}, {"", 3}, {"", 4}, {"", 5}}, unknownTask},
	} {
		left := c.walks
		got := settledAncestry(func() (string, int) {
			next := left[0]
			left = left[1:]
			return next.task, next.unreadable
		})
		if got != c.want || len(left) > 0 {
			t.Errorf("%s: task %q with %d walks left, want %q", c.name, got, len(left), c.want)
		}
	}
}
