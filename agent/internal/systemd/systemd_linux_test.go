package systemd

import (
	"testing"
	"time"
)

func TestRestartDelayAndUnitName(t *testing.T) {
	for _, test := range []struct {
		properties string
		uptime     time.Duration
		want       time.Duration
	}{
		{"NRestarts=0\n", 0, 0},
		{"NRestarts=3\n", time.Second, 3 * time.Second},
		{"NRestarts=500\n", time.Second, maxRestartDelay},
		{"NRestarts=3\n", time.Hour, 0},         // it had started successfully
		{"NRestarts=3\nRestartSteps=6\n", 0, 0}, // systemd backs off
		{"RestartSteps=0\nNRestarts=3\n", 0, 0}, // or its backoff is disabled
		{"", 0, 0},
	} {
		if got := restartDelay(test.properties, test.uptime); got != test.want {
			t.Errorf("%q after %v: %v, want %v", test.properties, test.uptime, got, test.want)
		}
	}
	for cgroups, want := range map[string]string{
		"0::/system.slice/cluster.service\n":                        "cluster.service",
		"1:name=systemd:/system.slice/cluster.service/supervisor\n": "cluster.service",
		"0::/user.slice/user-1000.slice/session-3.scope\n":          "",
		"0::/\n": "",
	} {
		if got := unitName(cgroups); got != want {
			t.Errorf("%q: %q, want %q", cgroups, got, want)
		}
	}
}
