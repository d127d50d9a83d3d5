// This file translates manifests without a cluster.

package kubedeploy

import (
	"errors"

	"github.com/cluster/cluster/internal/project"
	"github.com/cluster/cluster/internal/project/kube"
)

// Converted is a namespace as a first installation has it.
type Converted struct {
	Namespace string
	Jobs      []*project.Job // in the order in which they must run
	Volumes   map[string]*project.Volume
}

// Convert translates and validates manifests. The error is usually an *InvalidError.
func (d *Deployer) Convert(r Request) (all []Converted, _ error) {
	fatal := d.report("", r.Problems, true, r.Accept)
	labels := map[string]map[string]string{}
	addNamespaceLabels(labels, r.Objects)
	for _, name := range sortedKeys(r.Objects) {
		r.NamespaceLabels = labels[name]
		merged := kube.Merge(nil, r.Objects[name], r.MergeOptions)
		n := &Namespace{Name: name, source: kube.Source{Namespace: name, Offline: true, Cluster: kube.Cluster{NamespaceLabels: labels}}}
		found := d.report(name, n.change(nil, merged.Objects, merged.Changes, nil), true, false)
		var ids []string
		for _, b := range n.Batches {
			ids = append(ids, b.jobIDs()...)
		}
		if fatal = append(fatal, found...); len(found) > 0 || len(ids) == 0 {
			continue
		}
		bundle, err := d.engine(n, r.Project).Check(d.input(n, r.Project), ids)
		if found, ok := errors.AsType[*project.InvalidError](err); ok {
			fatal = append(fatal, found.Problems...)
		} else if err != nil {
			return nil, err
		}
		converted, listed := Converted{Namespace: name, Volumes: bundle.Volumes}, map[string]bool{}
		for _, id := range ids {
			if !listed[id] { // a hook can be due twice
				converted.Jobs, listed[id] = append(converted.Jobs, bundle.Job(id)), true
			}
		}
		all = append(all, converted)
	}
	return all, invalid(fatal)
}
