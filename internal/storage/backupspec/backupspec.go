// Package backupspec converts between backup policies and the settings that Compose files, Kubernetes
// annotations and command lines have for them.
package backupspec

import (
	"errors"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strconv"
	"time"

	"github.com/cluster/cluster/cluster"
)

// ExcludeKey is the only key that takes several values.
const ExcludeKey = "exclude"

// Set sets one key of a policy. values is nil if the key's value is not a text or a list of texts.
// parseDuration reads a duration in the syntax of the file. The caller validates the finished policy.
func Set(p *cluster.BackupPolicy, key string, values []string, parseDuration func(string) (time.Duration, error)) (err error) {
	text := map[string]*string{"destination": &p.Destination, "cron": &p.Cron, "time_zone": &p.TimeZone}[key]
	duration := map[string]*time.Duration{"interval": &p.Interval, "keep_for": &p.KeepFor, "max_pause": &p.MaxPause,
		"test_every": &p.TestEvery}[key]
	count := map[string]*int{"keep": &p.Keep, "keep_daily": &p.KeepDaily, "keep_weekly": &p.KeepWeekly,
		"keep_monthly": &p.KeepMonthly}[key]
	switch {
	case key == ExcludeKey && values == nil:
		return errors.New(`expected a list of patterns, such as ["cache", "**/*.log"]`)
	case key == ExcludeKey:
		p.Exclude = cluster.NewExcludePatterns(values)
	case key == "test_sample" && (len(values) != 1 || values[0] != "true" && values[0] != "false"):
		return errors.New("expected true or false")
	case key == "test_sample":
		p.TestSample = values[0] == "true"
	case text == nil && duration == nil && count == nil:
		return errors.New("unknown key: the keys are destination, interval, cron, time_zone, keep, keep_for, " +
			"keep_daily, keep_weekly, keep_monthly, exclude, max_pause, test_every and test_sample")
	case len(values) != 1 || values[0] == "":
		return errors.New("expected one value that is not empty")
	case text != nil:
		*text = values[0]
	case duration != nil:
		if *duration, err = parseDuration(values[0]); err != nil || *duration == 0 && key == "interval" {
			return errors.New("expected a duration, such as 30m or 12h")
		}
	default:
		if *count, err = strconv.Atoi(values[0]); err != nil || *count < 1 {
			return errors.New("expected a number of at least 1")
		}
	}
	return nil
}

// Flags returns the flags of `cluster backup policy set` that give a volume the policy.
func Flags(volume string, p cluster.BackupPolicy) []string {
	words := []string{"-volume", volume}
	flags := map[string]any{"off": p.Off, "destination": p.Destination, "interval": p.Interval, "cron": p.Cron,
		"time-zone": p.TimeZone, "keep": p.Keep, "keep-for": p.KeepFor, "max-pause": p.MaxPause,
		"keep-daily": p.KeepDaily, "keep-weekly": p.KeepWeekly, "keep-monthly": p.KeepMonthly,
		"test-every": p.TestEvery, "test-sample": p.TestSample}
	for _, flag := range slices.Sorted(maps.Keys(flags)) {
		if !reflect.ValueOf(flags[flag]).IsZero() {
			words = append(words, fmt.Sprintf("-%s=%v", flag, flags[flag]))
		}
	}
	for _, pattern := range p.Exclude.List() {
		words = append(words, "-exclude="+pattern)
	}
	return words
}
