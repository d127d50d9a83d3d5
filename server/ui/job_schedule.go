// This file implements the schedule of a periodic job, and launching one.

package ui

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
)

// scheduleSection is the schedule of a periodic job.
type scheduleSection struct {
	Crons           []string
	TimeZone        string
	ProhibitOverlap bool
	Overlaps        string // an unfinished launch that ProhibitOverlap would wait for, or ""
	Next            []launchTime
	Paused          string // why there are no next launches, or ""
	Missed, Skipped int    // launches
}

// launchTime is a scheduled launch.
type launchTime struct {
	At    int64  // unix nanoseconds
	Local string // in the schedule's time zone
}

const maxNextLaunches = 5

// newScheduleSection returns the schedule of a periodic job. history may be nil.
func newScheduleSection(job *cluster.Job, history *cluster.Launches, now time.Time) *scheduleSection {
	periodic := job.Periodic
	s := &scheduleSection{Crons: slices.Clone(periodic.Specs), TimeZone: cmp.Or(periodic.TimeZone, "UTC"), ProhibitOverlap: periodic.ProhibitOverlap}
	if periodic.Spec != "" {
		s.Crons = append(s.Crons, periodic.Spec)
	}
	if history != nil {
		s.Missed, s.Skipped = int(history.Missed), int(history.Skipped)
	}
	slots, err := periodic.Schedule()
	switch {
	case job.Stop:
		s.Paused = "The job is stopped."
	case !periodic.Enabled:
		s.Paused = "The schedule is disabled."
	case job.IsParameterized():
		s.Paused = "The schedule applies to each dispatched job."
	case err != nil:
		s.Paused = capitalize(err.Error())
	default:
		zone, err := time.LoadLocation(s.TimeZone)
		if err != nil {
			zone = time.UTC // the format names the zone
		}
		for at := slots.Next(now); !at.IsZero() && len(s.Next) < maxNextLaunches; at = slots.Next(at) {
			layout := "Mon 2 Jan 2006, 15:04 MST"
			if at.Second() != 0 {
				layout = "Mon 2 Jan 2006, 15:04:05 MST"
			}
			s.Next = append(s.Next, launchTime{at.UnixNano(), at.In(zone).Format(layout)})
		}
		if len(s.Next) == 0 {
			s.Paused = "The schedule has no future times."
		}
	}
	return s
}

// addSchedule adds the schedule of a periodic job, and whether the user may launch it.
func (pr *pageRequest) addSchedule(ctx context.Context, p *jobPage, q api.Query) {
	var history *cluster.Launches
	if summary, _, err := pr.JobSummary(ctx, p.Job.ID, q); err == nil && summary != nil { // optional
		history = summary.Launches
	}
	p.Schedule = newScheduleSection(p.Job, history, pr.now)
	if p.Job.Stop || p.Job.IsParameterized() {
		return
	}
	for _, launch := range p.Launches {
		if p.Schedule.ProhibitOverlap && launch.Status != cluster.JobStatusDead {
			p.Schedule.Overlaps = launch.ID
		}
	}
	if p.May.Launch = p.May.Change; !p.May.Launch { // either capability is enough
		p.May.Launch, _ = pr.May(ctx, api.DispatchJob, q.Namespace, p.Job.ID)
	}
}

// launchJob launches a periodic job now, and opens the page of the new child job.
func launchJob(v *pageRequest) error {
	ctx, cancel := v.withTimeout()
	defer cancel()
	key := parseJobKey(v.PathValue("job"))
	launched, err := v.ForceJob(ctx, key.ID, api.Query{Namespace: key.Namespace})
	if err != nil {
		return err
	}
	// The page reads from the local server, which may not have the child yet. Wait until it has.
	v.Job(ctx, launched.LaunchedJobID, api.Query{Namespace: key.Namespace, Stale: true, Index: max(launched.Index, 1) - 1, Wait: nodeTimeout})
	return v.redirect(jobURL(key.Namespace, launched.LaunchedJobID) + "?done=launched")
}
