// This file implements `cluster kube delete`.

package kubecmd

import (
	"errors"
	"maps"
	"slices"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/internal/project/kube"
	"github.com/cluster/cluster/internal/project/kube/kubedeploy"
	"github.com/cluster/cluster/server/api"
)

const deleteCommandName = "delete"

func kubeDelete(app *cli.App) *cli.Command {
	return newCommand(app, cli.Spec{
		Name: deleteCommandName, Short: "delete objects, and stop their pods", Args: "[KIND [NAME…] | KIND/NAME…]", MaxArgs: -1,
		Long: "Volumes are kept unless you pass --volumes, so applying the manifests again finds their data.\n" +
			"The Secrets of a chart are kept with them. A deleted pod of a workload is replaced.\n" +
			"Deleting a Namespace by name asks, and then deletes the objects of all projects in it.",
		Example: "cluster kube delete -f k8s/\ncluster kube delete deploy/web svc/web\ncluster kube delete pod db-0\ncluster kube delete -p shop --volumes",
		Flags: slices.Concat(fileFlags(), []cli.Flag{projectFlag("select the objects of the project `NAME`"), selectorFlag(),
			&cli.BoolFlag{Name: "all", Usage: "select all objects of the given kinds"},
			&cli.BoolFlag{Name: "volumes", Usage: "also delete the volumes of claims and claim templates, with their data"},
			&cli.BoolFlag{Name: "force", Hidden: true, Usage: "no effect"},
			&cli.IntFlag{Name: "grace-period", Hidden: true, Usage: "no effect: the pod's own applies"},
			&cli.BoolFlag{Name: "ignore-not-found", Usage: "succeed even if an object does not exist"},
			&cli.BoolFlag{Name: "dry-run", Usage: "show what would be deleted, and change nothing"}}, waitFlags()),
		Run: runDelete,
	})
}

func runDelete(c *cli.Context) error {
	s, err := connect(c)
	if err != nil {
		return err
	}
	selections, pods, err := s.selections()
	if err != nil {
		return err
	}
	err = s.makePlan(func() (*kubedeploy.Plan, error) { return s.deployer.PlanDelete(c.Ctx(), selections, c.Bool("volumes")) })
	if err != nil {
		return err
	}
	if err := s.checkFound(selections[0].Named, pods); err != nil && !c.Bool("ignore-not-found") {
		return err
	}
	if c.Bool("dry-run") {
		for _, p := range pods {
			c.Out.Line("pod/%s deleted", p.Name)
		}
		s.printPlan(true)
		return nil
	}
	for _, p := range pods {
		if _, err := s.deployer.Client.StopAllocation(c.Ctx(), p.Alloc.ID, api.Query{Namespace: p.Alloc.Namespace}); err != nil {
			return err
		}
		c.Out.Line("pod/%s deleted", p.Name)
	}
	if err := s.apply(); err != nil {
		return err
	}
	s.printPlan(false)
	return nil
}

// selections returns at least one selection, and the selected pods that a workload replaces.
func (s *session) selections() (all []kubedeploy.Selection, pods []kubedeploy.Pod, err error) {
	name := s.String("project")
	if slices.ContainsFunc(append([]string{"filename", "kustomize", "chart"}, helmFlags...), s.IsSet) {
		if s.NArg() > 0 {
			return nil, nil, errors.New("select objects: use either arguments, or -f, -k or --chart")
		}
		r, err := s.request()
		for _, namespace := range slices.Sorted(maps.Keys(r.Objects)) {
			given := r.Objects[namespace]
			all = append(all, kubedeploy.Selection{Namespace: namespace, Given: given, Matches: func(o *kube.Object) bool {
				return (name == "" || o.Project == name) && slices.ContainsFunc(given, func(g *kube.Object) bool { return g.Ref == o.Ref })
			}})
		}
		if err == nil && len(all) == 0 {
			err = errors.New("select objects: the manifests have none of a supported kind")
		}
		return all, nil, err
	}
	f, err := s.filter()
	if err != nil {
		return nil, nil, err
	}
	if len(f.refs)+len(f.selector) == 0 && name == "" && (!s.Bool("all") || len(f.kinds) == 0) {
		return nil, nil, errors.New("select objects: give their names, -f, -p or -l, or a kind and --all")
	}
	for _, namespace := range f.wholeNamespaces() {
		all = append(all, kubedeploy.WholeNamespace(namespace))
	}
	if len(all) > 0 {
		return all, nil, nil
	}
	selection := kubedeploy.Selection{Named: f.refs, Matches: func(o *kube.Object) bool { return f.matches(o.Ref, o.Project, o.Labels()) }}
	if selection.Namespace, err = s.namespace(); err != nil {
		return nil, nil, err
	}
	selection.AllClaims = s.Bool("all") && name == "" && len(f.selector) == 0 && slices.Contains(f.kinds, kube.Claim)
	if s.NArg()+len(f.selector) == 0 {
		selection.Project = name
	}
	if s.NArg() > 0 && f.wants(kube.Pod) && !slices.Contains(f.kinds, kube.Deployment) {
		workloads, err := kubedeploy.ReadWorkloads(s.Ctx(), s.deployer.Client, selection.Namespace)
		if err != nil {
			return nil, nil, err
		}
		pods = f.pods(slices.DeleteFunc(workloads, func(w *kubedeploy.Workload) bool { return w.Kind == kube.Pod }))
	}
	return []kubedeploy.Selection{selection}, slices.DeleteFunc(pods, func(p kubedeploy.Pod) bool { return p.Alloc.ClientStatus.Terminal() }), nil
}

// wholeNamespaces returns the namespaces to empty, if the filter only names Namespaces. As in Kubernetes, the
// default namespace cannot be among them.
func (f filter) wholeNamespaces() (names []string) {
	for _, ref := range f.refs {
		if ref.Kind != kube.Namespace || ref.Name == cluster.DefaultNamespace || f.project != "" || len(f.selector) > 0 {
			return nil
		}
		names = append(names, ref.Name)
	}
	return slices.Compact(slices.Sorted(slices.Values(names)))
}

// checkFound returns an error if a named object does not exist, or nothing is selected.
func (s *session) checkFound(named []kube.Ref, pods []kubedeploy.Pod) error {
	var found []kube.Ref
	for _, p := range pods {
		found = append(found, kube.Ref{Kind: kube.Pod, Name: p.Name})
	}
	hasVolumes := false
	for _, n := range s.plan.Namespaces {
		if n.Missing && len(s.plan.Namespaces) > 1 && s.NArg() > 0 { // only Namespaces can be named in several
			return cluster.Errorf(cluster.CodeNotFound, "namespace %q not found: see `cluster kube get ns`", n.Name)
		}
		for _, c := range n.Changes {
			found = append(found, c.Old.Ref)
		}
		for _, r := range n.Removals {
			for _, volume := range r.Plan.Volumes {
				found, hasVolumes = append(found, kube.ClaimOf(volume)), true
			}
		}
	}
	for _, ref := range named {
		switch {
		case slices.Contains(found, ref):
		case ref.Kind == kube.Claim && !s.Bool("volumes"):
			return cluster.Errorf(cluster.CodeNotFound, "%s is not a stored claim: to delete a volume that is left of it, add --volumes", ref)
		case ref.Kind == kube.Claim && !hasVolumes:
			return cluster.Errorf(cluster.CodeNotFound, "%s does not exist, is in use, or has a volume that no project has created: see `cluster volume status`", ref)
		case ref.Kind == kube.Namespace:
			return cluster.Errorf(cluster.CodeRejected, "delete %s: name a Namespace without other objects, -p or -l; to empty the default one, delete its projects with -p", ref)
		case !hasVolumes:
			return errNotFound(ref, s.plan.Namespaces[0].Name)
		}
	}
	if f, _ := s.filter(); len(found) == 0 && slices.Contains(f.kinds, kube.Claim) { // selections has reported an error
		return cluster.Errorf(cluster.CodeNotFound, "no stored claim is selected, and labels do not select the claims of a StatefulSet: "+
			"list those with `cluster kube get -n %s pvc`, and run `cluster kube delete -n %[1]s --volumes pvc NAME…`", s.plan.Namespaces[0].Name)
	}
	if len(found) == 0 {
		return cluster.Errorf(cluster.CodeNotFound, "none of the selected objects exists: see `cluster kube get -A`")
	}
	return nil
}
