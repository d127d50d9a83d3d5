// This file reads and describes the schedules of cron jobs.

package project

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/cluster/cluster/cluster"
)

// CronExpression converts a schedule in the syntax of crontab and Kubernetes to that of jobs. ok is false
// unless it has five fields or is a shortcut, because programs disagree about the meaning of a sixth.
func CronExpression(schedule string) (expression string, ok bool) {
	expression = strings.ReplaceAll(strings.Replace(schedule, "@midnight", "@daily", 1), "?", "*")
	fields := strings.Fields(expression)
	return expression, len(fields) == 5 || len(fields) == 1 && fields[0][0] == '@'
}

// DescribeSchedule returns the job's cron expressions with their time zone, or "" if it has none.
func DescribeSchedule(job *cluster.Job) string {
	if !job.IsPeriodic() {
		return ""
	}
	expressions := slices.DeleteFunc(append([]string{job.Periodic.Spec}, job.Periodic.Specs...), func(text string) bool { return text == "" })
	return strings.Join(expressions, " and ") + " (" + cmp.Or(job.Periodic.TimeZone, "UTC") + ")"
}

// NextRun returns the job's first scheduled time after now, in the schedule's time zone. It is zero if
// there is none.
func NextRun(job *cluster.Job, now time.Time) time.Time {
	if !job.IsPeriodicActive() {
		return time.Time{}
	}
	schedule, err := job.Periodic.Schedule()
	zone, zoneErr := time.LoadLocation(job.Periodic.TimeZone)
	if err != nil || zoneErr != nil {
		return time.Time{}
	}
	return schedule.Next(now).In(zone)
}
