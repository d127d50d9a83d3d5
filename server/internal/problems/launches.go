// This file finds the failed and missed launches of periodic and parameterized jobs.

package problems

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/lists"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/internal/diagnosis"
)

const (
	// missedNotice is the least time for which missed launches are a problem.
	missedNotice = 15 * time.Minute
	// overlapTolerance is how long a launch may run and make later ones be skipped. Frequent jobs
	// rely on that.
	overlapTolerance = time.Hour
	// maxLaunchesChecked limits the unfinished launches that are diagnosed in search of a result.
	maxLaunchesChecked = 10
)

func (f *finder) findLaunchProblems(job *cluster.Job) {
	if job.IsPeriodic() && !job.Periodic.Enabled {
		return
	}
	launches := lists.Sorted(f.Snapshot.Launched(job.Namespace, job.ID), func(a, b *cluster.Job) int { return cmp.Compare(b.CreateIndex, a.CreateIndex) })
	f.findFailedLaunch(job, launches)
	if !job.IsPeriodic() {
		return
	}
	p := jobProblem(api.ProblemPeriodicMissed, job)
	var overlapping *cluster.Job
	if p.Detail, p.Since, overlapping = f.missedLaunch(job, launches); p.Detail == "" {
		return
	}
	p.Title = "Periodic " + jobName(job) + " missed a launch"
	p.Remedy, p.Command = "Remove the cause, and launch it now if needed", command("job periodic force", job.Namespace, job.ID)
	if overlapping != nil { // a forced launch would run beside it
		p.Remedy, p.Command = "Check that launch, and stop it if it hangs", whyCommand(overlapping)
	}
	f.add(jobKey(job), p)
}

// findFailedLaunch adds a problem if the last result of the job is a failure. A launch that is still
// in progress is no result yet, so a job that always fails has one continuous problem. launches has
// the newest first.
func (f *finder) findFailedLaunch(job *cluster.Job, launches []*cluster.Job) {
	for _, launch := range launches[:min(len(launches), maxLaunchesChecked)] {
		d := f.diagnose(launch)
		if d.Condition != cluster.ConditionUnhealthy {
			if launch.Status == cluster.JobStatusDead {
				return
			}
			continue
		}
		p := jobProblem(api.ProblemPeriodicFailed, job)
		p.Title = "The last launch of periodic " + jobName(job) + " failed"
		if !job.IsPeriodic() {
			p.Code, p.ID, p.Title = api.ProblemJobUnhealthy, "job/"+jobKey(job), "The last dispatch of "+jobName(job)+" failed"
		}
		p.Detail, p.Since, p.CausedBy = firstCause(d), fromNanos(d.Since), f.lostNodeOf(launch, d)
		p.Severity, p.Command = severity(job.IsPeriodic()), whyCommand(launch)
		f.add(jobKey(job), p)
		return
	}
}

// missedLaunch returns why and when a periodic job has recently missed a launch, or "". overlapping
// is the unfinished launch that is the reason, if any.
func (f *finder) missedLaunch(job *cluster.Job, launches []*cluster.Job) (reason string, at time.Time, overlapping *cluster.Job) {
	history := f.Snapshot.Launches(job.Namespace, job.ID)
	if history == nil {
		return "", at, nil
	}
	if blocked := diagnosis.BlockedLaunch(f.Snapshot, job, f.Now); blocked != "" {
		return "its launch is blocked: " + blocked, at, nil
	}
	if history.LastSkipped != 0 && history.LastSkipped == history.Last {
		for _, launch := range launches {
			if started := fromNanos(launch.SubmitTime); launch.Status != cluster.JobStatusDead && f.Now.Sub(started) > overlapTolerance {
				cause := "prohibit_overlap is set, and launch %s has been running since %s"
				if !slices.ContainsFunc(slices.Collect(f.Snapshot.AllocsByJob(launch.Namespace, launch.ID)), (*cluster.Allocation).Occupies) {
					cause = "launch %s has been waiting for a node since %s"
				}
				return fmt.Sprintf(cause, launch.ID, formatTime(started)), fromSeconds(history.LastSkipped), launch
			}
		}
	}
	if history.LastMissed.To == 0 {
		return "", at, nil
	}
	slots, err := job.Periodic.Schedule()
	if err != nil {
		return "", at, nil
	}
	// The slot after the missed ones was launched late. The problem ends with the next one.
	first, late := fromSeconds(history.LastMissed.From), slots.Next(fromSeconds(history.LastMissed.To))
	if history.Last > late.Unix() && f.Now.Sub(late) > missedNotice {
		return "", at, nil
	}
	return "no leader was available at " + formatTime(first), first, nil
}
