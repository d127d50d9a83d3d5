package termfmt

import (
	"testing"
	"time"
)

func TestDuration(t *testing.T) {
	for d, want := range map[time.Duration]string{0: "0s", 1500 * time.Millisecond: "1s", 90 * time.Second: "1m30s", 3 * time.Hour: "3h",
		49*time.Hour + time.Second: "2d1h", 400 * 24 * time.Hour: "1y35d", time.Hour + time.Second: "1h"} {
		if got := Duration(d); got != want {
			t.Errorf("Duration(%s) is %q, want %q", d, got, want)
		}
	}
}
