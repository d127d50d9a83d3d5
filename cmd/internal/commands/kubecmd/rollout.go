// This file implements `cluster kube rollout` and `scale`.

package kubecmd

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/cli/exitcode"
	"github.com/cluster/cluster/cmd/internal/output/jobwatch"
	"github.com/cluster/cluster/cmd/internal/project/projectcli"
	"github.com/cluster/cluster/internal/project/deploy"
	"github.com/cluster/cluster/internal/project/kube"
	"github.com/cluster/cluster/internal/project/kube/kubedeploy"
	"github.com/cluster/cluster/server/api"
)

func hasRollouts(kind kube.Kind) bool {
	return kind == kube.Deployment || kind == kube.StatefulSet || kind == kube.DaemonSet
}

// workloadCommand returns a command that acts on the workloads which its arguments and --selector name.
// supports selects the kinds that it accepts.
func workloadCommand(app *cli.App, spec cli.Spec, supports func(kube.Kind) bool, run func(*session, []*kubedeploy.Workload) error) *cli.Command {
	spec.Args, spec.MinArgs, spec.MaxArgs, spec.Flags = "KIND [NAME…] | KIND/NAME…", 1, -1, append(spec.Flags, selectorFlag())
	spec.Run = func(c *cli.Context) error {
		s, err := connect(c)
		if err != nil {
			return err
		}
		workloads, err := s.findWorkloads(supports)
		if err != nil {
			return err
		}
		return run(s, workloads)
	}
	return newCommand(app, spec)
}

func changeFlags(more ...cli.Flag) []cli.Flag {
	return slices.Concat(more, waitFlags(), []cli.Flag{&cli.BoolFlag{Name: "dry-run", Usage: "show the plan, and change nothing"}})
}

func kubeRollout(app *cli.App) *cli.Command {
	return cli.ParentCommand("rollout", "follow, undo or repeat the rollout of a Deployment, StatefulSet or DaemonSet",
		workloadCommand(app, cli.Spec{Name: "status", Short: "wait until a rollout is complete",
			Long:    "Exit status: 0 success, 1 error, 2 the rollout has failed or timed out, 130 interrupted.",
			Example: "cluster kube rollout status deploy/web --timeout 5m",
			Flags: []cli.Flag{
				&cli.BoolFlag{Name: "watch", Aliases: []string{"w"}, Value: true, Usage: "wait for the rollout, instead of printing its progress once (default: true)"},
				&cli.DurationFlag{Name: "timeout", Usage: "stop waiting after `DURATION`; 0 means never"}}}, hasRollouts, rolloutStatus),
		workloadCommand(app, cli.Spec{Name: "undo", Short: "roll back to the previous pod template",
			Long:    "The pods get the current Secrets, ConfigMaps, Services, routes and policies, and keep their number.",
			Example: "cluster kube rollout undo deploy/web\ncluster kube rollout undo sts/db --to-revision 3",
			Flags:   changeFlags(&cli.IntFlag{Name: "to-revision", Usage: "use the template in revision `N` of `cluster project history`"})}, hasRollouts, rolloutUndo),
		workloadCommand(app, cli.Spec{Name: "restart", Short: "replace all pods in a rolling update",
			Long:    "The update follows the workload's strategy. Images with imagePullPolicy: Always are looked up again.",
			Example: "cluster kube rollout restart deploy/web\ncluster kube rollout restart deploy -l tier=web",
			Flags:   changeFlags()}, hasRollouts, rolloutRestart),
		replacedCommand(app, "rollout history", "`cluster project history PROJECT` lists the revisions, and the workloads that each has changed"))
}

func kubeScale(app *cli.App) *cli.Command {
	return workloadCommand(app, cli.Spec{Name: "scale", Short: "set the number of a workload's pods",
		Long: "A StatefulSet gets the volumes of its new pods, and keeps those of removed ones. The number holds until\n" +
			"you apply a manifest of the workload that sets replicas.",
		Example: "cluster kube scale deploy/web --replicas 3\ncluster kube scale sts --all --replicas 0",
		Flags: changeFlags(&cli.IntFlag{Name: "replicas", Usage: "run `COUNT` pods (required)"},
			&cli.IntFlag{Name: "current-replicas", Value: -1, Usage: "fail unless the workload has `COUNT` pods now"},
			&cli.BoolFlag{Name: "all", Usage: "select all workloads of the given kinds"})}, kube.Kind.IsScalable, scale)
}

// findWorkloads returns at least one workload. It reads variables only for --selector.
func (s *session) findWorkloads(supports func(kube.Kind) bool) ([]*kubedeploy.Workload, error) {
	f, err := s.filter()
	if err != nil {
		return nil, err
	}
	for _, kind := range kube.Kinds() {
		if f.wants(kind) && !supports(kind) {
			kinds := slices.DeleteFunc(kube.Kinds(), func(k kube.Kind) bool { return !supports(k) })
			return nil, fmt.Errorf("select workloads: this command does not support the kind %s: use one of %s", kind, strings.Trim(fmt.Sprint(kinds), "[]"))
		}
	}
	namespace, err := s.namespace()
	if err != nil {
		return nil, err
	}
	labels := map[kube.Ref]map[string]string{}
	if len(f.selector) > 0 {
		objects, err := kubedeploy.NewStore(s.deployer.Client, namespace).List(s.Ctx(), f.kinds...)
		if err != nil {
			return nil, err
		}
		for _, o := range objects {
			labels[o.Ref] = o.Labels()
		}
	}
	all, err := kubedeploy.ReadWorkloads(s.Ctx(), s.deployer.Client, namespace)
	if err != nil {
		return nil, err
	}
	for _, ref := range f.refs {
		if !slices.ContainsFunc(all, func(w *kubedeploy.Workload) bool { return w.Ref == ref }) {
			return nil, errNotFound(ref, namespace)
		}
	}
	if all = slices.DeleteFunc(all, func(w *kubedeploy.Workload) bool { return !f.matches(w.Ref, w.Project, labels[w.Ref]) }); len(all) == 0 {
		return nil, cluster.Errorf(cluster.CodeNotFound, "no workload is selected: see `cluster kube get -n %s`", namespace)
	}
	return all, nil
}

func rolloutStatus(s *session, workloads []*kubedeploy.Workload) error {
	ctx := s.Ctx()
	if timeout := s.Duration("timeout"); timeout > 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, timeout)
		defer cancel()
	}
	for _, w := range workloads {
		if w.Job.Stop {
			return cluster.Errorf(cluster.CodeRejected, "%s is stopped: apply it first", w.Ref)
		}
		progress := func() { s.Out.Line("%s: %d of %d pods are updated and ready", w.Ref, w.Updated(), w.Desired()) }
		if !s.Bool("watch") {
			progress()
			continue
		}
		err := jobwatch.Monitor(s.WithCtx(ctx), s.deployer.Client, jobwatch.Target{Job: w.Job, Until: jobwatch.UntilPlaced})
		if err == nil { // a pod can have become unready since its deployment
			err = w.AwaitReady(ctx, s.deployer.Client, progress)
		}
		if err != nil {
			if ctx.Err() != nil && s.Ctx().Err() == nil {
				return &cli.ExitStatus{Status: exitcode.Failed, Cause: fmt.Errorf("%s is not rolled out after --timeout", w.Ref)}
			}
			return err
		}
		s.Out.Line("%s %q successfully rolled out", w.Kind.Lower(), w.Name)
	}
	return nil
}

func rolloutRestart(s *session, workloads []*kubedeploy.Workload) error {
	if err := s.makePlan(func() (*kubedeploy.Plan, error) { return s.deployer.PlanRestart(s.Ctx(), workloads) }); err != nil {
		return err
	}
	return s.deployPlan()
}

func scale(s *session, workloads []*kubedeploy.Workload) error {
	count := s.Int("replicas")
	if !s.IsSet("replicas") || count < 0 {
		return errors.New("scale workloads: specify the number of pods with --replicas, as 0 or more")
	}
	if f, _ := s.filter(); len(f.refs)+len(f.selector) == 0 && !s.Bool("all") {
		return errors.New("select workloads: give their names, -l or --all")
	}
	for _, w := range workloads {
		if want := s.Int("current-replicas"); want >= 0 && want != w.Desired() {
			return cluster.Errorf(cluster.CodeConflict, "%s has %d replicas instead of %d, so nothing was changed", w.Ref, w.Desired(), want)
		}
		if w.Job.TaskGroups[0].Scaling != nil && count > 0 {
			s.Out.Warn("%s has a HorizontalPodAutoscaler, which limits the number and can change it again: change its minReplicas or maxReplicas", w.Ref)
		}
	}
	if err := s.makePlan(func() (*kubedeploy.Plan, error) { return s.deployer.PlanScale(s.Ctx(), workloads, count) }); err != nil {
		return err
	}
	return s.deployPlan()
}

func rolloutUndo(s *session, workloads []*kubedeploy.Workload) error {
	byProject := map[string]map[string]api.ProjectJobVersion{}
	for _, w := range workloads {
		version, err := s.undoTarget(w)
		if err != nil {
			return err
		}
		if byProject[w.Project] == nil {
			byProject[w.Project] = map[string]api.ProjectJobVersion{}
		}
		byProject[w.Project][w.Job.ID] = version
	}
	for _, name := range slices.Sorted(maps.Keys(byProject)) {
		r := kubedeploy.RollbackRequest{Namespace: workloads[0].Job.Namespace, Project: name, TemplateOnly: true,
			RollbackRequest: deploy.RollbackRequest{Jobs: byProject[name], Only: slices.Sorted(maps.Keys(byProject[name]))}}
		if err := deploy.RetryStale(func() error { return s.rollBack(r, workloads) }); err != nil {
			return s.explainFailure(err)
		}
	}
	return nil
}

// undoTarget returns the version of the workload's job that --to-revision selects, or else the previous one.
func (s *session) undoTarget(w *kubedeploy.Workload) (api.ProjectJobVersion, error) {
	number := s.Int("to-revision")
	if number == 0 {
		return s.deployer.PreviousVersion(s.Ctx(), w)
	}
	revisions, _, err := s.deployer.Client.ProjectRevisions(s.Ctx(), w.Project, api.Query{Namespace: w.Job.Namespace})
	for _, r := range revisions {
		if version, listed := r.Jobs[w.Job.ID]; listed && r.Number == number {
			return version, nil
		}
	}
	if err == nil {
		err = cluster.Errorf(cluster.CodeNotFound, "%s is not in revision %d: see `cluster project history -namespace %s %s`", w.Ref, number, w.Job.Namespace, w.Project)
	}
	return api.ProjectJobVersion{}, err
}

// rollBack plans and carries out the rollback of those of the workloads that the request has.
func (s *session) rollBack(r kubedeploy.RollbackRequest, workloads []*kubedeploy.Workload) error {
	plan, err := s.deployer.PlanRollback(s.Ctx(), r)
	if err != nil {
		return err
	}
	warn := func() {
		for _, text := range plan.Warnings {
			s.warnOnce(text)
		}
	}
	warn()
	for _, w := range workloads {
		switch {
		case w.Project != r.Project:
		case !slices.Contains(plan.Jobs, w.Job.ID):
			s.Out.Line("%s already has that pod template", w.Ref)
		case slices.Contains(plan.Stateful, w.Job.ID):
			s.Out.Line("%s %s; the data in its volumes is not restored", w.Ref, kube.RolledBack)
		default:
			s.Out.Line("%s %s", w.Ref, kube.RolledBack)
		}
	}
	if s.Bool("dry-run") {
		s.Out.Line("This is a dry run, so nothing was changed")
		return nil
	}
	s.plan = &kubedeploy.Plan{Namespaces: []*kubedeploy.Namespace{plan.Namespace}}
	err = s.deployer.RollBack(s.Ctx(), plan, s.applyOptions())
	if warn(); err == nil {
		projectcli.RecordRevision(s.Context, s.deployer.Client, r.Namespace, r.Project, s.origin())
	}
	return err
}
