// This file reads and checks what the routes of a namespace depend on in other namespaces.

package kubedeploy

import (
	"context"
	"slices"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/project"
	"github.com/cluster/cluster/internal/project/kube"
	"github.com/cluster/cluster/server/api"
)

// foreignGateways returns the stored Gateways of the other namespaces that HTTPRoutes refer to, as far as the
// token may read them. It looks only in the visible namespaces.
func (d *Deployer) foreignGateways(ctx context.Context, objects []*kube.Object, visible []string) (all []*kube.Object, _ error) {
	namespaces := map[string]bool{}
	for _, o := range objects {
		for _, parent := range o.Root.All("spec", "parentRefs") {
			if name := parent.Str("namespace"); name != o.Namespace && slices.Contains(visible, name) {
				namespaces[name] = true
			}
		}
	}
	for _, name := range sortedKeys(namespaces) {
		gateways, err := NewStore(d.Client, name).List(ctx, kube.Gateway)
		if code := cluster.CodeOf(err); err != nil && code != cluster.CodeForbidden && code != cluster.CodeRejected { // this run may create it
			return nil, err
		}
		all = append(all, gateways...)
	}
	return all, nil
}

// DeclaredRoutes is kube.DeclaredRoutes in the terms of the API.
func DeclaredRoutes(namespace string, objects []*kube.Object) (all []api.DeclaredRoute) {
	for _, r := range kube.DeclaredRoutes(namespace, objects) {
		all = append(all, api.DeclaredRoute{Project: r.Object.Project, Source: r.Object.Ref.String(), Service: r.Object.Name,
			Tags: r.Tags, DerivedPriority: !r.ExplicitPriority})
	}
	return all
}

// closedRoutes returns a deletion for each route whose authentication needs a deleted Secret or ConfigMap.
// Its jobs must follow that, or the old passwords would stay valid.
func closedRoutes(source kube.Source, stored, deleted []*kube.Object) (changes []kube.Change) {
	source.Objects = stored
	users := source.Run(project.Record{}).RouteUsers
	for _, o := range deleted {
		for _, route := range users[o.Ref] {
			changes = append(changes, kube.Change{Action: kube.Deleted, Old: route})
		}
	}
	return changes
}

// checkHosts finds the routes whose host and path belong to another project. The servers would refuse to
// store their objects, but only after others were stored.
func (d *Deployer) checkHosts(ctx context.Context, n *Namespace) (problems []kube.Problem, _ error) {
	routes := DeclaredRoutes(n.Name, n.Objects())
	if len(routes) == 0 || !n.source.Cluster.KeepsRoutes {
		return nil, nil
	}
	refused, err := d.Client.CheckRoutes(ctx, routes, api.Query{Namespace: n.Name})
	if cluster.CodeOf(err) == cluster.CodeForbidden { // the token is limited to some jobs
		return nil, nil
	}
	for _, o := range n.Objects() {
		if i := slices.IndexFunc(refused, func(r api.RefusedRoute) bool { return r.Source == o.Ref.String() }); i >= 0 {
			problems = append(problems, kube.Problem{Severity: kube.Invalid, Position: o.Position(o.Root.Line), Key: o.Ref.String(), Text: refused[i].Reason})
		}
	}
	return problems, err
}

// jobFeatures returns the zero value if the token may not read them, or the servers are too old.
func (d *Deployer) jobFeatures(ctx context.Context, namespace string) (api.JobFeatures, error) {
	features, _, err := d.Client.JobFeatures(ctx, api.Query{Namespace: namespace})
	if code := cluster.CodeOf(err); code == cluster.CodeForbidden || code == cluster.CodeNotFound {
		return api.JobFeatures{}, nil
	}
	return features, err
}
