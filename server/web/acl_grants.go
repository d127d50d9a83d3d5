// This file implements the policies that keep jobs' access to variables when the first ACL token is
// created.

package web

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/acl"
	"github.com/cluster/cluster/server/state"
	"github.com/cluster/cluster/server/web/internal/joblint"
)

// grantTimeout limits how long the first token waits for all templates to be rendered. Jobs that
// are left by then are reported as undetermined.
const grantTimeout = 20 * time.Second

// keepVariableAccess returns the policies to store with the cluster's first token, so that the
// registered jobs can still read their variables. It returns nothing if there was a token before.
func (a aclHandler) keepVariableAccess(ctx context.Context, sn *state.Snapshot) (*cluster.VariableGrants, []state.MetaSwap, error) {
	if acl.HasEverHadToken(sn) {
		return nil, nil, nil
	}
	ctx, cancel := context.WithTimeout(ctx, grantTimeout)
	defer cancel()
	report := &cluster.VariableGrants{Granted: []cluster.VariableGrant{}, Undetermined: []cluster.UndeterminedJob{}}
	var swaps []state.MetaSwap
	families := jobFamilies(sn)
	var scope cluster.ServiceScope
	for job := range sn.Jobs(cluster.AllNamespaces, "") {
		scope.Declare(job)
	}
	for _, key := range slices.SortedFunc(maps.Keys(families), compareJobKeys) {
		if services := scope.ForeignServices(families[key][0]); len(services) > 0 && acl.IsEnforced(sn) {
			report.Services = append(report.Services, cluster.ForeignServiceUse{Namespace: key.Namespace, JobID: key.ID, Services: services})
		}
		var paths, reasons []string
		for _, job := range families[key] {
			f := joblint.DryRunTemplates(ctx, &a.variables.keys, acl.Everything(), sn, job)
			reasons = append(reasons, f.Unknown...)
			for _, use := range f.Uses {
				if use.Namespace == key.Namespace && !acl.ReadsWithoutPolicy(job, use.Group, use.Task, use.Path) {
					paths = append(paths, use.Path)
				}
			}
		}
		grants := acl.JobGrants(sn, key, paths)
		if len(grants) > 0 {
			for _, name := range acl.OverriddenByGrant(sn, key) {
				reasons = append(reasons, fmt.Sprintf("the grant overrides the namespace pattern in policy %q: add the same rule for namespace %q", name, key.Namespace))
			}
		}
		for _, grant := range grants {
			swap, err := acl.PutPolicy(sn, acl.GrantPolicy(grant))
			if err != nil {
				return nil, nil, err
			}
			report.Granted, swaps = append(report.Granted, grant), append(swaps, swap)
		}
		if len(reasons) > 0 {
			slices.Sort(reasons)
			report.Undetermined = append(report.Undetermined, cluster.UndeterminedJob{Namespace: key.Namespace, JobID: key.ID, Reasons: slices.Compact(reasons)})
		}
	}
	return report, swaps, nil
}

// jobFamilies returns the job versions that may still start tasks, by the job that policies are
// bound to: each job, its older versions that still run, and its unfinished launches.
func jobFamilies(sn *state.Snapshot) map[cluster.JobKey][]*cluster.Job {
	families := map[cluster.JobKey][]*cluster.Job{}
	for job := range sn.Jobs(cluster.AllNamespaces, "") {
		if job.ParentID != "" && job.Status == cluster.JobStatusDead {
			continue
		}
		versions := []*cluster.Job{job}
		for alloc := range sn.AllocsByJob(job.Namespace, job.ID) {
			if alloc.Occupies() && !slices.ContainsFunc(versions, func(j *cluster.Job) bool { return j.Version == alloc.Job.Version }) {
				versions = append(versions, alloc.Job)
			}
		}
		key := cluster.JobKey{Namespace: job.Namespace, ID: acl.Family(job)}
		families[key] = append(families[key], versions...)
	}
	return families
}

func compareJobKeys(a, b cluster.JobKey) int {
	return cmp.Or(cmp.Compare(a.Namespace, b.Namespace), cmp.Compare(a.ID, b.ID))
}

// logGrants records the grants, because the first token may come from a sign-in whose response
// does not list them. grants may be nil.
func (a aclHandler) logGrants(grants *cluster.VariableGrants) {
	if grants == nil {
		return
	}
	for _, g := range grants.Granted {
		a.Logger.Info("first ACL token: created a policy so that the job keeps its variables", "namespace", g.Namespace, "job", g.JobID, "name", g.Policy)
	}
	for _, u := range grants.Undetermined {
		a.Logger.Warn("first ACL token: cannot determine all variables that the job reads; bind a policy to it", "namespace", u.Namespace, "job", u.JobID, "why", u.Reasons)
	}
	for _, u := range grants.Services {
		a.Logger.Warn("first ACL token: the job now needs a policy with read-job to find services of other namespaces", "namespace", u.Namespace, "job", u.JobID, "for", u.Services)
	}
}
