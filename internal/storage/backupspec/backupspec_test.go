package backupspec

import (
	"strings"
	"testing"
	"time"

	"github.com/cluster/cluster/cluster"
)

func TestEveryKeyHasItsFlag(t *testing.T) {
	for key, value := range map[string]string{"destination": "nas", "interval": "1h0m0s", "cron": "@daily", "time_zone": "UTC",
		"keep": "1", "keep_for": "1m0s", "keep_daily": "2", "keep_weekly": "3", "keep_monthly": "4", "exclude": "tmp", "max_pause": "5s",
		"test_every": "2h0m0s", "test_sample": "true"} {
		var p cluster.BackupPolicy
		err := Set(&p, key, []string{value}, time.ParseDuration)
		want := "-volume data -" + strings.ReplaceAll(key, "_", "-") + "=" + value
		if got := strings.Join(Flags("data", p), " "); err != nil || got != want {
			t.Errorf("%s: got %s, %v; want %s", key, got, err, want)
		}
	}
}
