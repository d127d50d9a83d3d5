// This file reports where scaling a workload with unready pods differs from Kubernetes.

package kubedeploy

import (
	"context"
	"slices"
	"strconv"

	"github.com/cluster/cluster/internal/project/deploy"
	"github.com/cluster/cluster/internal/project/kube"
)

func (d *Deployer) warnOfScaling(ctx context.Context, n *Namespace) error {
	scaled := slices.DeleteFunc(slices.Clone(n.Changes), func(c kube.Change) bool {
		return c.Old == nil || c.New == nil || c.Old.Root.Str("spec", "replicas") == c.New.Root.Str("spec", "replicas")
	})
	if len(scaled) == 0 {
		return nil
	}
	workloads, err := ReadWorkloads(ctx, d.Client, n.Name)
	for _, w := range workloads {
		if i := slices.IndexFunc(scaled, func(c kube.Change) bool { return c.New.Ref == w.Ref }); i >= 0 {
			count, err := strconv.Atoi(scaled[i].New.Root.Str("spec", "replicas"))
			if text := scalingDifference(w, count); err == nil && text != "" {
				d.warn(n.Name, "%s has pods that are not ready, and %s: see `cluster kube get -n %s pods`", w.Ref, text, n.Name)
			}
		}
	}
	return err
}

// scalingDifference says what Kubernetes would do otherwise when the workload gets count pods, or returns "".
func scalingDifference(w *Workload, count int) string {
	isOutdated := func(p Pod) bool { return p.Alloc.JobVersion != w.Job.Version }
	switch {
	case w.Count(func(p Pod) bool { return !p.IsReady() && p.Status != deploy.PodTerminating }) == 0:
	case w.Job.TaskGroups[0].Ordered && count < w.Desired():
		return "scaling down does not wait for them"
	case w.Kind == kube.Deployment && count > w.Desired() && w.Count(isOutdated) > 0:
		return "all added pods get the newest version"
	}
	return ""
}
