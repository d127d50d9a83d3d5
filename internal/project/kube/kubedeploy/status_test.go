package kubedeploy

import (
	"slices"
	"testing"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/project/deploy"
	"github.com/cluster/cluster/internal/project/kube"
	"github.com/cluster/cluster/server/api"
)

func TestLostPodIsListedUntilItIsReplaced(t *testing.T) {
	alloc := func(index uint64, desired cluster.DesiredStatus, status cluster.ClientStatus) (a api.AllocListStub) {
		a.ID, a.Name, a.TaskGroup, a.CreateIndex = cluster.ID{byte(index)}, "web.web[0]", "web", index
		a.DesiredStatus, a.ClientStatus = desired, status
		return a
	}
	lost, replacement := alloc(1, cluster.DesiredStop, cluster.ClientLost), alloc(2, cluster.DesiredRun, cluster.ClientRunning)
	for name, c := range map[string]struct {
		job    cluster.Job
		allocs []api.AllocListStub
		want   []deploy.PodStatus
	}{
		"no other node fits": {cluster.Job{}, []api.AllocListStub{lost}, []deploy.PodStatus{deploy.PodUnknown}},
		"replaced":           {cluster.Job{}, []api.AllocListStub{lost, replacement}, []deploy.PodStatus{deploy.PodRunning}},
		"stopped":            {cluster.Job{Stop: true}, []api.AllocListStub{lost}, nil},
		"DaemonSet":          {cluster.Job{Type: cluster.JobTypeSystem}, []api.AllocListStub{lost}, nil},
	} {
		c.job.TaskGroups = []cluster.TaskGroup{{Name: "web", Count: 1}}
		var got []deploy.PodStatus
		for _, p := range podsOf(kube.Ref{Kind: kube.Pod, Name: "web"}, &c.job, c.allocs) {
			got = append(got, p.Status)
		}
		if !slices.Equal(got, c.want) {
			t.Errorf("%s: got pods %v, want %v", name, got, c.want)
		}
	}
}
