// This file implements the job list.

package ui

import (
	"cmp"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/lists"
	"github.com/cluster/cluster/server/api"
)

type jobListPage struct {
	Jobs       []jobRow
	All        int    // before filtering
	Find       string // the filter text
	Show       string // "", ill, running or stopped
	Counts     map[string]int
	Prev       string // URL of the previous page, or ""
	Next       string
	Namespaces bool // there are several namespaces
	MayRun     bool
	Notice     string
}

type jobRow struct {
	api.JobCondition
	State string // a short status
	Kind  string
}

const jobsPerPage = 100

func showJobs(v *pageRequest) error {
	ctx, cancel := v.withTimeout()
	defer cancel()
	all, meta, err := v.JobConditions(ctx, api.Query{Stale: true, Namespace: cluster.AllNamespaces, Filter: `ParentID == ""`})
	if err != nil {
		return err
	}
	if len(all) == 0 && v.hasJobs(ctx) {
		return cluster.Errorf(cluster.CodeForbidden, "Viewing job status requires a token with permission to read jobs. `cluster job status` lists the job names.")
	}
	q := v.URL.Query()
	may, _ := v.May(ctx, api.SubmitJob, cluster.AllNamespaces, "")
	p := jobListPage{MayRun: may, All: len(all), Find: strings.TrimSpace(q.Get("find")), Show: q.Get("show"), Counts: map[string]int{}, Notice: actionNotices[q.Get("done")]}
	for _, j := range all {
		p.Namespaces = p.Namespaces || j.Namespace != all[0].Namespace
		if p.Find != "" && !strings.Contains(strings.ToLower(j.ID+"@"+j.Namespace+" "+j.Name+" "+j.DisplayName), strings.ToLower(p.Find)) {
			continue
		}
		line := jobRow{JobCondition: j, State: jobStatusText(&j), Kind: jobKind(&j)}
		group := jobCategory(&j)
		p.Counts[group]++
		p.Counts[""]++
		if p.Show == "" || p.Show == group {
			p.Jobs = append(p.Jobs, line)
		}
	}
	rank := map[string]int{"ill": 0, "running": 1, "stopped": 2}
	lists.SortStable(p.Jobs, func(a, b jobRow) int {
		return cmp.Or(rank[jobCategory(&a.JobCondition)]-rank[jobCategory(&b.JobCondition)], strings.Compare(a.ID, b.ID), strings.Compare(a.Namespace, b.Namespace))
	})
	at := parsePageNumber(q.Get("page"))
	p.Jobs, p.Prev, p.Next = paginate(p.Jobs, jobsPerPage, at, v.URL)
	return v.render("jobs", pageInfo{title: "Jobs", section: "jobs", topics: []string{api.TopicJob, api.TopicAllocation, api.TopicDeployment}, index: meta.Index}, p)
}

// jobCategory returns the list filter that the job belongs to.
func jobCategory(j *api.JobCondition) string {
	switch {
	case j.Condition == cluster.ConditionUnhealthy:
		return "ill"
	case j.Stop || j.Code == cluster.CauseComplete:
		return "stopped"
	}
	return "running"
}

// jobStatusText returns the job's condition text without its name.
func jobStatusText(j *api.JobCondition) string {
	return capitalize(strings.TrimPrefix(trimName(trimName(j.Text, j.ID), j.DisplayName), "is "))
}

// jobKind returns the job's type label, or "" for a service job.
func jobKind(j *api.JobCondition) string {
	switch {
	case j.Periodic:
		return "periodic"
	case j.Parameterized:
		return "parameterized"
	case j.Type == cluster.JobTypeBatch:
		return "batch"
	case j.Type == cluster.JobTypeSystem:
		return "system"
	case j.Type == cluster.JobTypeSysBatch:
		return "sysbatch"
	}
	return ""
}
