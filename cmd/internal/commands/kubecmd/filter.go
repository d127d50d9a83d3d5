// This file selects objects and pods by arguments and flags.

package kubecmd

import (
	"slices"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/internal/policy/labelselector"
	"github.com/cluster/cluster/internal/project/kube"
	"github.com/cluster/cluster/internal/project/kube/kubedeploy"
)

// filter selects by all of its fields that are set.
type filter struct {
	kinds    []kube.Kind
	refs     []kube.Ref
	project  string
	selector labelselector.Selector
}

func (s *session) filter() (f filter, err error) {
	if f.kinds, f.refs, err = parseTargets(s.Args().Slice()); err == nil {
		f.selector, err = s.selector()
	}
	f.project = s.String("project")
	return f, err
}

func (f filter) wants(kind kube.Kind) bool {
	return len(f.kinds)+len(f.refs) == 0 || slices.Contains(f.kinds, kind) || slices.ContainsFunc(f.refs, func(r kube.Ref) bool { return r.Kind == kind })
}

func (f filter) matches(ref kube.Ref, project string, labels map[string]string) bool {
	return f.wants(ref.Kind) && (len(f.refs) == 0 || slices.Contains(f.refs, ref)) && (f.project == "" || f.project == project) && f.selector.Matches(labels)
}

func (f filter) pods(workloads []*kubedeploy.Workload) (pods []kubedeploy.Pod) {
	for _, w := range workloads {
		for _, p := range w.Pods {
			if f.matches(kube.Ref{Kind: kube.Pod, Name: p.Name}, w.Project, p.Group.Labels) {
				pods = append(pods, p)
			}
		}
	}
	return pods
}

func errNotFound(ref kube.Ref, namespace string) error {
	return cluster.Errorf(cluster.CodeNotFound, "%s not found in namespace %q: see `cluster kube get %s -A`", cli.TruncateInput(ref.String()), namespace, ref.Kind.Lower())
}
