package kubedeploy

import (
	"testing"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/project/deploy"
	"github.com/cluster/cluster/internal/project/kube"
)

func TestScalingIsReportedOnlyWithUnreadyPods(t *testing.T) {
	ready, unready := Pod{Pod: deploy.Pod{Status: deploy.PodRunning}}, Pod{}
	outdated := Pod{Pod: ready.Pod}
	outdated.Alloc.JobVersion = 7
	for name, c := range map[string]struct {
		kind  kube.Kind
		pods  []Pod
		count int
		warns bool
	}{
		"ordered, down":            {kube.StatefulSet, []Pod{unready, ready}, 1, true},
		"ordered, up":              {kube.StatefulSet, []Pod{unready, outdated}, 3, false},
		"ordered and ready":        {kube.StatefulSet, []Pod{ready, ready}, 1, false},
		"up in a stuck update":     {kube.Deployment, []Pod{unready, outdated}, 3, true},
		"down in a stuck update":   {kube.Deployment, []Pod{unready, outdated}, 1, false},
		"up after an update":       {kube.Deployment, []Pod{ready, {Pod: deploy.Pod{Status: deploy.PodTerminating}, Alloc: outdated.Alloc}}, 3, false},
		"up with only one version": {kube.Deployment, []Pod{unready, ready}, 3, false},
	} {
		job := &cluster.Job{TaskGroups: []cluster.TaskGroup{{Count: 2, Ordered: c.kind == kube.StatefulSet}}}
		if text := scalingDifference(&Workload{Ref: kube.Ref{Kind: c.kind}, Job: job, Pods: c.pods}, c.count); (text != "") != c.warns {
			t.Errorf("%s: got %q", name, text)
		}
	}
}
