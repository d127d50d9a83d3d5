// This file reads the backup policy in a volume's x-cluster extension.

package compose

import (
	"errors"
	"slices"
	"strconv"
	"time"

	"github.com/compose-spec/compose-go/v2/types"

	"github.com/cluster/cluster/cluster"
)

// backupPolicy returns the policy of a top-level volume from the value of its key "backup".
func (t *translator) backupPolicy(v types.VolumeConfig, at []string, value any) *cluster.BackupPolicy {
	if value == false || value == "false" || value == "off" {
		return &cluster.BackupPolicy{Off: true}
	}
	settings, isMapping := value.(map[string]any)
	if !isMapping && value != true {
		t.fail(at, "expected a mapping, such as { destination: offsite, interval: 6h }, or false")
	}
	if kind := t.kindOf(v); kind != plainVolume && kind != shareVolume {
		t.fail(at, "a tmpfs, a bind mount or a volume of Docker Engine cannot be backed up: remove its driver and driver_opts, or the backup")
	}
	p := new(cluster.BackupPolicy)
	for _, key := range sortedKeys(settings) {
		if err := setBackupKey(p, key, settings[key]); err != nil {
			t.fail(append(slices.Clone(at), key), "%v", err)
		}
	}
	if err := p.Validate(); err != nil {
		t.fail(at, "%v", err)
	}
	return p
}

func setBackupKey(p *cluster.BackupPolicy, key string, value any) (err error) {
	text := map[string]*string{"destination": &p.Destination, "cron": &p.Cron, "time_zone": &p.TimeZone}[key]
	duration := map[string]*time.Duration{"interval": &p.Interval, "keep_for": &p.KeepFor, "max_pause": &p.MaxPause}[key]
	count := map[string]*int{"keep": &p.Keep, "keep_daily": &p.KeepDaily, "keep_weekly": &p.KeepWeekly,
		"keep_monthly": &p.KeepMonthly}[key]
	switch values, ok := scalars(value); {
	case key == "exclude" && ok:
		p.Exclude = cluster.NewExcludePatterns(values)
	case key == "exclude":
		return errors.New("expected a list of patterns, such as [cache, \"**/*.log\"]")
	case text == nil && duration == nil && count == nil:
		return errors.New("unknown key: the keys are destination, interval, cron, time_zone, keep, keep_for, " +
			"keep_daily, keep_weekly, keep_monthly, exclude and max_pause")
	case !ok || len(values) != 1:
		return errors.New("expected one value that is not empty")
	case text != nil:
		*text = values[0]
	case duration != nil:
		var d types.Duration
		if d.DecodeMapstructure(values[0]) != nil || d == 0 && key == "interval" {
			return errors.New("expected a duration, such as 30m or 12h")
		}
		*duration = time.Duration(d)
	default:
		if *count, err = strconv.Atoi(values[0]); err != nil || *count < 1 {
			return errors.New("expected a number of at least 1")
		}
	}
	return nil
}
