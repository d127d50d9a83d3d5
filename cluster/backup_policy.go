// This file defines backup policies, and which one applies to a volume.

package cluster

import (
	"cmp"
	"fmt"
	"path"
	"slices"
	"strings"
	"time"
)

// BackupPolicy is the schedule and retention of backups. Zero values select the defaults.
type BackupPolicy struct {
	// Off disables a volume's scheduled backups. No other setting can be combined with it.
	Off bool `json:",omitempty"`
	// Destination names a backup destination. A volume's policy defaults to that of the cluster's.
	Destination string        `json:",omitempty"`
	Interval    time.Duration `json:",omitempty"` // the time between backups, unless Cron is set
	Cron        string        `json:",omitempty"`
	TimeZone    string        `json:",omitempty"` // of Cron and the calendar rules; the default is UTC
	Keep        int           `json:",omitempty"` // the number of newest backups to keep
	KeepFor     time.Duration `json:",omitempty"` // the age limit of those; 0 means none
	// KeepDaily, KeepWeekly and KeepMonthly are the calendar rules. Each keeps the newest backup of
	// that many days, ISO weeks or months that have one, whatever Keep and KeepFor say.
	KeepDaily   int `json:",omitempty"`
	KeepWeekly  int `json:",omitempty"`
	KeepMonthly int `json:",omitempty"`
	// Exclude is a pointer so that policies stay comparable. Compare them with Equal.
	Exclude *ExcludePatterns `json:",omitempty"`
	// MaxPause limits how long tasks are paused for a backup of their volume.
	MaxPause time.Duration `json:",omitempty"`
	// TestEvery is the time between test restores; 0 means none. With TestSample, they only read the backup.
	TestEvery  time.Duration `json:",omitempty"`
	TestSample bool          `json:",omitempty"`
	// ModifyTime is when the policy was stored, in unix nanoseconds. Only servers set it.
	ModifyTime int64 `json:",omitempty"`
}

// The defaults of a BackupPolicy.
const (
	DefaultBackupInterval = 24 * time.Hour
	DefaultBackupKeep     = 14
)

// HasCalendarRules reports whether the policy keeps daily, weekly or monthly backups.
func (p BackupPolicy) HasCalendarRules() bool {
	return p.KeepDaily > 0 || p.KeepWeekly > 0 || p.KeepMonthly > 0
}

// HasFields05 reports whether the policy has a setting that releases up to 0.4.0 ignore.
func (p BackupPolicy) HasFields05() bool {
	return p.HasCalendarRules() || len(p.Exclude.List()) > 0 || p.TestEvery != 0
}

// Location returns the policy's time zone, or UTC if that is unknown.
func (p BackupPolicy) Location() *time.Location {
	zone, _ := loadZone(p.TimeZone)
	return cmp.Or(zone, time.UTC)
}

// WithDefaults returns the policy with its interval and number of backups filled in. With calendar
// rules, that number defaults to 1.
func (p BackupPolicy) WithDefaults() BackupPolicy {
	if p.Off {
		return p
	}
	if p.Cron == "" {
		p.Interval = cmp.Or(p.Interval, DefaultBackupInterval)
	}
	if p.HasCalendarRules() {
		p.Keep = cmp.Or(p.Keep, 1)
	}
	p.Keep = cmp.Or(p.Keep, DefaultBackupKeep)
	return p
}

// Equal compares the settings of two policies, either of which can be nil.
func (p *BackupPolicy) Equal(other *BackupPolicy) bool {
	if p == nil || other == nil {
		return p == other
	}
	a, b := p.WithDefaults(), other.WithDefaults()
	a.ModifyTime, b.ModifyTime, a.Exclude, b.Exclude = 0, 0, nil, nil
	return a == b && slices.Equal(p.Exclude.List(), other.Exclude.List())
}

// Validate checks everything but the existence of the destination.
func (p BackupPolicy) Validate() error {
	switch {
	case p.Off && !p.Equal(&BackupPolicy{Off: true}):
		return Errorf(CodeInvalid, "a policy that is off cannot have other settings: remove them")
	case p.Interval != 0 && p.Cron != "":
		return Errorf(CodeInvalid, "both an interval and a cron expression are set: remove one of them")
	case p.Interval != 0 && p.Interval < time.Minute:
		return Errorf(CodeInvalid, "the interval is %s: backups must be at least 1m apart", p.Interval)
	case min(p.Keep, p.KeepDaily, p.KeepWeekly, p.KeepMonthly) < 0 || p.KeepFor < 0 || p.MaxPause < 0:
		return Errorf(CodeInvalid, "the retention and the maximum pause must not be negative")
	case p.TestEvery != 0 && p.TestEvery < time.Hour:
		return Errorf(CodeInvalid, "the test interval is %s: test restores must be at least 1h apart", p.TestEvery)
	case p.TestSample && p.TestEvery == 0:
		return Errorf(CodeInvalid, "testing a sample needs a test interval: set one, such as 168h")
	case p.HasCalendarRules() && p.KeepFor > 0 && p.Keep == 0:
		return Errorf(CodeInvalid, "the maximum age would have no effect, because it does not apply to daily, weekly "+
			"or monthly backups: remove it, or also set the number of newest backups to keep")
	case p.Cron == "" && p.TimeZone != "" && !p.HasCalendarRules():
		return Errorf(CodeInvalid, `a time zone needs a cron expression, or daily, weekly or monthly backups: `+
			`remove it, or add an expression such as "0 3 * * *"`)
	}
	if err := p.Exclude.validate(); err != nil {
		return err
	}
	if p.Cron == "" {
		_, err := loadZone(p.TimeZone)
		return err
	}
	schedule, err := p.schedule()
	if err != nil {
		return Errorf(CodeInvalid, "%w", err)
	}
	// Seconds repeat in every matching minute, so the first two times show them.
	first := schedule.Next(time.Unix(0, 0))
	if second := schedule.Next(first); !second.IsZero() && second.Sub(first) < time.Minute {
		return Errorf(CodeInvalid, "the cron expression is %.100q: backups must be at least 1m apart", p.Cron)
	}
	return nil
}

func (p BackupPolicy) schedule() (*Schedule, error) {
	return (&PeriodicConfig{Spec: p.Cron, TimeZone: p.TimeZone}).Schedule()
}

// Next returns when the backup that follows one made at the given time is due, or zero if none is.
func (p BackupPolicy) Next(backup time.Time) time.Time {
	if p.Cron == "" {
		return backup.Add(cmp.Or(p.Interval, DefaultBackupInterval))
	}
	if schedule, err := p.schedule(); err == nil {
		return schedule.Next(backup)
	}
	return time.Time{}
}

// DescribeSchedule returns the schedule for display, such as "every 6h".
func (p BackupPolicy) DescribeSchedule() string {
	if p.Cron != "" {
		return fmt.Sprintf("%s (%s)", p.Cron, cmp.Or(p.TimeZone, "UTC"))
	}
	return "every " + compactDuration(cmp.Or(p.Interval, DefaultBackupInterval))
}

// DescribeRetention returns what the policy keeps for display, such as "14 + 12 monthly".
func (p BackupPolicy) DescribeRetention() string {
	text := fmt.Sprint(p.WithDefaults().Keep)
	if p.KeepFor > 0 {
		text += " for at most " + compactDuration(p.KeepFor)
	}
	for i, count := range []int{p.KeepDaily, p.KeepWeekly, p.KeepMonthly} {
		if count > 0 {
			text += fmt.Sprintf(" + %d %s", count, []string{"daily", "weekly", "monthly"}[i])
		}
	}
	if p.Cron == "" && p.TimeZone != "" {
		text += " (" + p.TimeZone + ")"
	}
	return text
}

// String returns all settings for display, such as "every 6h to offsite, keep 14".
func (p BackupPolicy) String() string {
	if p.Off {
		return "off"
	}
	text := fmt.Sprintf("%s to %s, keep %s", p.DescribeSchedule(), cmp.Or(p.Destination, "the default destination"),
		p.DescribeRetention())
	if patterns := p.Exclude.List(); len(patterns) > 0 {
		text += fmt.Sprintf(", exclude %q", patterns)
	}
	if p.MaxPause > 0 {
		text += ", pause at most " + compactDuration(p.MaxPause)
	}
	if p.TestSample {
		text += ", test a sample every " + compactDuration(p.TestEvery)
	} else if p.TestEvery > 0 {
		text += ", test every " + compactDuration(p.TestEvery)
	}
	return text
}

func compactDuration(d time.Duration) string {
	return strings.NewReplacer("h0m0s", "h", "m0s", "m").Replace(d.String())
}

// BackupPolicySource is where the policy that applies to a volume is set.
type BackupPolicySource string

// The sources of policies, in order of precedence.
const (
	PolicyOfVolume  BackupPolicySource = "volume"
	PolicyOfNode    BackupPolicySource = "node" // the backup block in the agent configuration
	PolicyOfCluster BackupPolicySource = "cluster"
)

// EffectiveBackupPolicy returns the first of these that exists: the volume's own policy, even if it
// is off; its node's backup block, if that selects the volume; the cluster's policy, which can be nil.
// Settings are not merged, except that the cluster's policy supplies a missing destination. The
// source is "" if no policy applies.
func (v *Volume) EffectiveBackupPolicy(block BackupBlock, ofCluster *BackupPolicy) (BackupPolicy, BackupPolicySource) {
	switch {
	case v.BackupPolicy != nil:
		p := *v.BackupPolicy
		if !p.Off && p.Destination == "" && ofCluster != nil {
			p.Destination = ofCluster.Destination
		}
		return p.WithDefaults(), PolicyOfVolume
	case block.Selects(v.Name):
		return BackupPolicy{Interval: block.Interval, Cron: block.Cron, TimeZone: block.TimeZone}, PolicyOfNode
	case ofCluster != nil:
		return ofCluster.WithDefaults(), PolicyOfCluster
	}
	return BackupPolicy{Off: true}, ""
}

// BackupBlock is what the servers know of a node's client.backup block. It has no credentials.
type BackupBlock struct {
	To             string   // "" if the node has no block
	Volumes        []string // patterns; none selects all volumes
	Interval       time.Duration
	Cron, TimeZone string
}

// Selects reports whether the block covers the volume with that name.
func (b BackupBlock) Selects(name string) bool {
	return b.To != "" && (len(b.Volumes) == 0 || slices.ContainsFunc(b.Volumes, func(pattern string) bool {
		matched, _ := path.Match(pattern, name) // the agent has validated the patterns
		return matched || pattern == name
	}))
}

const (
	attributeBackupPolicies = "backup.policies" // "1" in 0.4.0, then "2"
	attributeBackupBlock    = "unique.backup."  // + the name of a setting
)

// SetAttributes announces the block, which can be zero, and that the node follows backup policies.
func (b BackupBlock) SetAttributes(all map[string]string) {
	all[attributeBackupPolicies] = "2"
	settings := map[string]string{"to": b.To, "volumes": strings.Join(b.Volumes, " "),
		"interval": b.Interval.String(), "cron": b.Cron, "time_zone": b.TimeZone}
	for name, value := range settings {
		if b.To != "" && value != "" {
			all[attributeBackupBlock+name] = value
		}
	}
}

// FollowsBackupPolicies is false for releases up to 0.3.0, which also announce no backup block.
func (n *Node) FollowsBackupPolicies() bool { return n.Attributes[attributeBackupPolicies] != "" }

// KnowsBackupFields05 is false for releases up to 0.4.0; see [BackupPolicy.HasFields05].
func (n *Node) KnowsBackupFields05() bool {
	return n.FollowsBackupPolicies() && n.Attributes[attributeBackupPolicies] != "1"
}

// BackupBlock returns the block that the node announces. n can be nil.
func (n *Node) BackupBlock() BackupBlock {
	if n == nil {
		return BackupBlock{}
	}
	setting := func(name string) string { return n.Attributes[attributeBackupBlock+name] }
	interval, _ := time.ParseDuration(setting("interval")) // 0 if there is no block
	return BackupBlock{To: setting("to"), Volumes: strings.Fields(setting("volumes")), Interval: interval,
		Cron: setting("cron"), TimeZone: setting("time_zone")}
}
