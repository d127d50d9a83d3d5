// This file deploys Kubernetes manifests.

package projectrun

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/cluster/cluster/cmd/internal/project/projectcli"
	"github.com/cluster/cluster/internal/lists"
	"github.com/cluster/cluster/internal/project"
	"github.com/cluster/cluster/internal/project/deploy"
	"github.com/cluster/cluster/internal/project/kube"
	"github.com/cluster/cluster/internal/project/kube/kubedeploy"
	"github.com/cluster/cluster/internal/project/kube/manifest"
	"github.com/cluster/cluster/server/api"
)

// manifests implements deployment.
type manifests struct {
	*run
	deployer *kubedeploy.Deployer
	objects  kubedeploy.Request
	planned  *kubedeploy.Plan
}

func (r *run) openManifests(files *sourceFiles) (deployment, error) {
	var reader manifest.Reader
	names := files.names
	if files.implied {
		names = []string{files.dir}
	}
	for _, name := range names {
		if err := reader.AddPath(name, !files.implied); err != nil {
			return nil, err
		}
	}
	for _, text := range reader.Warnings {
		r.reporter.addProblem(parseProblem(text, false))
	}
	request := kubedeploy.Request{Jobs: r.request(),
		MergeOptions: kube.MergeOptions{Project: r.spec.Project, OwnProject: true, Origin: r.origin().Location, Prune: r.spec.Settings.Prune}}
	if r.spec.Reseed {
		request.ReplaceSecrets = []string{"*"}
	}
	request.Objects, request.Problems = kube.Load(reader.Documents, r.spec.Namespace, false)
	maps.DeleteFunc(request.Objects, func(namespace string, objects []*kube.Object) bool { // Gateways of other namespaces are only read
		return namespace != r.spec.Namespace && !slices.ContainsFunc(objects, func(o *kube.Object) bool { return o.Kind != kube.Gateway })
	})
	if problems := checkObjects(request, r.spec.Namespace); len(problems) > 0 {
		return nil, &kubedeploy.InvalidError{Problems: problems}
	}
	return &manifests{run: r, objects: request, deployer: &kubedeploy.Deployer{Client: r.client, Holder: r.holder(), LockTimeout: r.timeout(),
		CheckTasks: projectcli.TaskChecker(r.command), OnEvent: func(_ string, e deploy.Event) { r.onEvent(e) }}}, nil
}

// checkObjects returns the fatal problems that need no cluster: those of loading, objects of other
// namespaces, and the lack of objects.
func checkObjects(r kubedeploy.Request, namespace string) (problems []project.Problem) {
	for _, p := range r.Problems {
		if found := p.ForEngine(false, false); found.Fatal {
			problems = append(problems, found)
		}
	}
	for _, other := range slices.Sorted(maps.Keys(r.Objects)) {
		for _, o := range r.Objects[other] {
			if other != namespace {
				problems = append(problems, project.Problem{Position: o.Position(o.Root.Line), Key: o.Ref.String(), Fatal: true,
					Text: fmt.Sprintf("it is for namespace %q, but the project is in %q: remove that namespace from the manifests, or add the project there", other, namespace)})
			}
		}
	}
	if len(problems) == 0 && !slices.ContainsFunc(r.Objects[namespace], func(o *kube.Object) bool { return o.Kind != kube.Namespace }) {
		return []project.Problem{{Text: "the manifests have no supported object, so nothing was changed or pruned: add one", Fatal: true}}
	}
	return problems
}

func (m *manifests) plan(ctx context.Context) (_ *outline, err error) {
	if m.planned, err = m.deployer.Plan(ctx, m.objects); err != nil {
		return nil, err
	}
	n := m.planned.Namespaces[0]
	o := &outline{changes: m.planned.HasChanges(), confirmations: slices.Concat(m.confirmTakeover(n), m.planned.Confirmations, confirmRemoval(n))}
	jobs := map[string]api.PlanStep{}
	for _, b := range n.Batches {
		if b.Plan == nil {
			return nil, fmt.Errorf("namespace %q does not exist: create it", n.Name)
		}
		o.steps = lists.AppendUnique(o.steps, volumeSteps(b.Plan)...)
		for _, j := range b.Plan.Jobs {
			jobs[j.ID] = jobStep(j)
		}
		for _, held := range b.Plan.Held {
			step, sentence := m.describeHeld(held, func(id string) string { return id })
			jobs[held.ID], o.outOfSync = step, append(o.outOfSync, sentence)
		}
	}
	for _, c := range n.Changes {
		o.steps = append(o.steps, objectStep(c, jobs))
		if len(c.KeptKeys) > 0 {
			o.undeployed = append(o.undeployed, c.New.Ref.String())
			o.outOfSync = append(o.outOfSync, fmt.Sprintf("%s keeps its stored values of %s, because charts generate new ones each time: "+
				"to replace them, run %s; to keep them, commit them or remove those keys.",
				c.New.Ref, strings.Join(c.KeptKeys, ", "), m.commandLine("project sync", m.spec.Project, "-reseed")))
		}
	}
	for _, object := range n.Objects() {
		if !m.spec.Settings.Prune && object.Project == m.spec.Project && !object.Applied && !object.IsKept() {
			o.outOfSync = append(o.outOfSync, fmt.Sprintf("%s is no longer in the files, and is not pruned: turn on pruning, or run %s.",
				object.Ref, m.commandLine("kube delete", object.Ref.String())))
		}
	}
	return o, nil
}

// objectStep prefers what happens to a workload's job, which can also follow other objects.
func objectStep(c kube.Change, jobs map[string]api.PlanStep) api.PlanStep {
	o := c.Object()
	step, planned := jobs[o.JobID]
	if !planned || step.Action == string(project.ActionNone) && step.Note == "" {
		step.Action = map[kube.Action]string{kube.Created: "create", kube.Configured: "update", kube.Unchanged: "unchanged", kube.Pruned: "remove"}[c.Action]
	}
	if c.New == nil && o.HasData() {
		step.Note = "its volumes are kept"
	}
	step.Kind, step.Name, step.JobID = string(o.Kind), o.Name, o.JobID
	return step
}

// confirmTakeover asks before objects change that were applied from somewhere else.
func (m *manifests) confirmTakeover(n *kubedeploy.Namespace) []project.Confirmation {
	for _, c := range n.Changes {
		if c.Old != nil && c.Old.Project == m.spec.Project && c.Old.Kind.IsWorkload() && c.Old.Origin != m.objects.Origin {
			m.reporter.addProblem(project.Problem{Text: fmt.Sprintf("project %q was deployed from %s. If this is a different project, give it another name",
				m.spec.Project, cmp.Or(c.Old.Origin, "the command line"))})
			return []project.Confirmation{{Kind: project.ConfirmOrigin, Question: fmt.Sprintf("Change project %q?", m.spec.Project)}}
		}
	}
	return nil
}

// confirmRemoval asks before all deployed workloads are pruned.
func confirmRemoval(n *kubedeploy.Namespace) []project.Confirmation {
	var pruned []string
	for _, c := range n.Changes {
		switch {
		case c.Old == nil || !c.Old.Kind.IsWorkload() || c.Old.IsHook():
		case c.New != nil:
			return nil
		default:
			pruned = append(pruned, c.Old.JobID)
		}
	}
	if len(pruned) == 0 {
		return nil
	}
	return []project.Confirmation{project.ConfirmRemovalOf(pruned)}
}

func (m *manifests) apply(ctx context.Context, o deploy.ApplyOptions) (err error) {
	if m.live, err = m.engine.ReadLiveItems(ctx); err != nil {
		return err
	}
	err = m.deployer.Apply(ctx, m.planned, kubedeploy.ApplyOptions{Timeout: o.Timeout, DeferCleanup: o.DeferCleanup})
	if failed, notReady := errors.AsType[*kubedeploy.NotReadyError](err); notReady {
		return failed.StartError
	}
	return err
}

func (m *manifests) cleanUp(ctx context.Context) error { return m.deployer.Cleanup(ctx, m.planned) }
