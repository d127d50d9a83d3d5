package deploy

import (
	"slices"
	"testing"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/project"
	"github.com/cluster/cluster/server/api"
)

func TestJobThatExitsBetweenTwoPollsIsActiveOnce(t *testing.T) {
	stub := func(status string) api.JobListStub {
		return api.JobListStub{Status: status, JobModifyIndex: 7, Meta: map[string]string{project.MetaProject: projectName}}
	}
	e := New(Config{Name: projectName})
	e.jobs = map[string]api.JobListStub{"shop-old": stub(cluster.JobStatusDead), "shop-web": stub(cluster.JobStatusRunning)}
	active := e.WatchActiveJobs()
	e.jobs["shop-short"] = stub(cluster.JobStatusDead)
	for _, want := range [][]string{{"shop-short", "shop-web"}, {"shop-web"}} {
		if got := active(); !slices.Equal(got, want) {
			t.Errorf("the active jobs are %q, want %q", got, want)
		}
	}
}
