package systemd

import (
	"testing"
	"time"
)

func TestRestOfFailedStarts(t *testing.T) {
	for _, test := range []struct {
		about string
		lived time.Duration
		want  time.Duration
	}{
		{"NRestarts=0\n", 0, 0},
		{"NRestarts=3\n", time.Second, 3 * time.Second},
		{"NRestarts=500\n", time.Second, longestRest},
		{"NRestarts=3\n", time.Hour, 0},         // it had started
		{"NRestarts=3\nRestartSteps=6\n", 0, 0}, // systemd does it
		{"RestartSteps=0\nNRestarts=3\n", 0, 0}, // or was told not to
		{"", 0, 0},
	} {
		if got := restOf(test.about, test.lived); got != test.want {
			t.Errorf("%q after %v: %v, want %v", test.about, test.lived, got, test.want)
		}
	}
	for groups, want := range map[string]string{
		"0::/system.slice/cluster.service\n":                        "cluster.service",
		"1:name=systemd:/system.slice/cluster.service/supervisor\n": "cluster.service",
		"0::/user.slice/user-1000.slice/session-3.scope\n":          "",
		"0::/\n": "",
	} {
		if got := unitOf(groups); got != want {
			t.Errorf("%q: %q, want %q", groups, got, want)
		}
	}
}
