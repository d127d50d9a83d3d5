package deploy

import (
	"fmt"
	"strings"
	"testing"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/project"
	"github.com/cluster/cluster/internal/testhost"
)

func shopWithBackup(settings string) string {
	return shopWithExtension("backup: " + settings)
}

func (f *fixture) expectPolicy(when, want string) {
	f.t.Helper()
	f.must(f.newRun().up())
	if got := fmt.Sprint(f.volumes["shop_data"].BackupPolicy); got != want {
		f.t.Errorf("%s: policy = %s, want %s", when, got, want)
	}
}

func TestUpChangesOnlyTheProjectsBackupPolicy(t *testing.T) {
	simulate(t, func(t *testing.T, f *fixture) {
		f.writeShop()
		f.write("compose.yaml", shopWithBackup("{destination: offsite, interval: 6h, keep: 3, keep_for: 48h, max_pause: 5m}"))
		f.expectPolicy("set", "every 6h to offsite, keep 3 for at most 48h, pause at most 5m")
		f.write("compose.yaml", shopWithBackup("{destination: offsite, keep_daily: 7, keep_weekly: 4, keep_monthly: 6, exclude: [tmp, '*.log']}"))
		f.expectPolicy("calendar", `every 24h to offsite, keep 1 + 7 daily + 4 weekly + 6 monthly, exclude ["tmp" "*.log"]`)
		f.write("compose.yaml", shopWithBackup("off"))
		f.expectPolicy("changed", "off")
		f.write("compose.yaml", dbAndWeb)
		f.expectPolicy("removed", "<nil>")
		f.commit(func() { f.volumes["shop_data"].BackupPolicy = &cluster.BackupPolicy{Destination: "nas"} })
		f.expectPolicy("set by an operator", "every 24h to nas, keep 14")
		f.expect(`shop-db.*starts=1`)
	})
}

func TestInvalidBackupPolicyFailsThePlan(t *testing.T) {
	for settings, want := range map[string]string{
		"{destination: nas}":              `"nas" does not exist: use offsite`,
		"{interval: 1h}":                  "a destination is required",
		"{every: 1h}":                     "unknown key",
		"{keep: 0}":                       "at least 1",
		"{interval: 1h, cron: 0 3 * * *}": "both an interval and a cron",
		"{exclude: [/var/tmp]}":           "from the volume's root",
		"[daily]":                         "expected a mapping",
	} {
		simulate(t, func(t *testing.T, f *fixture) {
			f.writeShop()
			f.write("compose.yaml", shopWithBackup(settings))
			if _, err := f.newRun().plan(project.Request{}); !strings.Contains(fmt.Sprint(err), want) {
				t.Errorf("%s: error = %v, want one with %q", settings, err, want)
			}
		})
	}
}

func TestInterruptedRemovalOfBackupPolicyIsCompleted(t *testing.T) {
	testhost.Slow(t)
	s := interruptScenario{change: (*testRun).up, prepare: func(f *fixture) {
		edited("compose.yaml", shopWithBackup("off"))(f)
		f.expectPolicy("set", "off")
		f.write("compose.yaml", dbAndWeb)
	}}
	s.forEachInterruption(t, (*testRun).kill, func(f *fixture, point string) { f.expectPolicy(point, "<nil>") })
}
