// This file judges the stored jobs.

package doctorchecks

import "github.com/cluster/cluster/internal/policy/hostaccess"

// judgeHostAccess reports the jobs that can control a host although no operator has approved them.
func judgeHostAccess(r *report, in Input) {
	for _, job := range in.Jobs {
		if job.HostAccess != "" {
			continue
		}
		for _, use := range hostaccess.OfJob(job) {
			r.add(Warning, "A job that an older version accepted has an option that can give control of the host",
				"Review the job. Stop it, or approve it: once all servers are upgraded, run it again with the capability operator:write.",
				Subject{Name: qualifiedName(job.Namespace, job.ID), Detail: use.String()})
		}
	}
}
