// This file implements `cluster kube apply` and `diff`.

package kubecmd

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/cli/exitcode"
	"github.com/cluster/cluster/cmd/internal/cli/resolve"
	"github.com/cluster/cluster/cmd/internal/project/projectcli"
	"github.com/cluster/cluster/internal/project"
	"github.com/cluster/cluster/internal/project/deploy"
	"github.com/cluster/cluster/internal/project/kube/kubedeploy"
)

func planFlags(more ...cli.Flag) []cli.Flag {
	return translationFlags(append([]cli.Flag{
		&cli.BoolFlag{Name: "prune", Usage: "delete the project's objects that are not in the manifests; their volumes are kept"},
		&cli.StringSliceFlag{Name: "replace-secret", Usage: "give a chart's Secret `NAME`, or all with '*', its rendered values instead of the stored ones (repeatable)"},
		&cli.StringFlag{Name: "node", Usage: "use `NODE` for host paths and new volumes, except those of a StatefulSet with several pods"},
	}, more...)...)
}

const defaultTimeout = 15 * time.Minute

func waitFlags() []cli.Flag {
	return []cli.Flag{
		&cli.BoolFlag{Name: "wait", Value: true, Usage: "wait until the workloads that start or change are ready (default: true)"},
		&cli.DurationFlag{Name: "timeout", Value: defaultTimeout, Usage: "stop waiting after `DURATION`; 0 means never"},
		projectcli.YesFlag(),
	}
}

func kubeApply(app *cli.App) *cli.Command {
	return newCommand(app, cli.Spec{
		Name: "apply", Short: "deploy manifests, and wait until their workloads are ready",
		Long: "Shows the plan, and updates the workloads that the objects affect. Other objects stay as they are,\n" +
			"and the manifests can refer to them. Nothing starts if a workload cannot run.\n\n" +
			"Exit status: 0 success, 1 error, 2 a workload failed, 130 interrupted (started workloads continue).",
		Example: "cluster kube apply -f k8s/\ncluster kube apply -p shop -k overlays/prod\ncluster kube apply -p shop --chart ./chart --values prod.yaml\n" +
			"cluster kube apply -n shop -f k8s/ --prune --storage-class longhorn=replicated",
		Flags: planFlags(append(waitFlags(), &cli.BoolFlag{Name: "dry-run", Usage: "show the plan with the changes to each job, and change nothing"})...),
		Run: func(c *cli.Context) error {
			s, err := planManifests(c, !c.Bool("dry-run"))
			if err != nil {
				return err
			}
			return s.deployPlan()
		},
	})
}

func kubeDiff(app *cli.App) *cli.Command {
	return newCommand(app, cli.Spec{
		Name: "diff", Short: "show what applying manifests would change",
		Long:    "Secret values are never shown.\n\nExit status, as in kubectl: 0 no changes, 1 changes, 2 error.",
		Example: "cluster kube diff -f k8s/\ncluster kube diff -p shop --prune -k overlays/prod",
		Flags:   planFlags(),
		Run: func(c *cli.Context) error {
			const hasChanges, failed = 1, 2
			s, err := planManifests(c, false)
			if err != nil {
				return &cli.ExitStatus{Status: failed, Cause: c.ExplainError(err)}
			}
			if s.printPlan(true); s.plan.HasChanges() {
				return &cli.ExitStatus{Status: hasChanges}
			}
			return nil
		},
	})
}

func planManifests(c *cli.Context, createNamespaces bool) (*session, error) {
	s, err := connect(c)
	if err != nil {
		return nil, err
	}
	r, err := s.request()
	if err != nil {
		return nil, err
	}
	r.Prune, r.ReplaceSecrets, r.CreateNamespaces = c.Bool("prune"), c.StringSlice("replace-secret"), createNamespaces
	switch {
	case r.Prune && c.String("selector") != "":
		return nil, errors.New("--prune would delete the objects that --selector leaves out: omit one")
	case r.Prune && r.Origin == "" && !r.OwnProject:
		return nil, errors.New("--prune needs the project of the manifests: name it with -p")
	}
	if name := c.String("node"); name != "" {
		if r.Jobs.Node, err = resolve.NodeID(c, s.deployer.Client, name); err != nil {
			return nil, err
		}
	}
	err = s.makePlan(func() (*kubedeploy.Plan, error) { return s.deployer.Plan(c.Ctx(), r) })
	if err == nil && c.String("chart") != "" && !r.Prune && c.String("selector") == "" {
		s.warnOfUnrendered(r.Project)
	}
	return s, err
}

// makePlan sets the session's plan, and keeps the planner in case that becomes stale.
func (s *session) makePlan(planner func() (*kubedeploy.Plan, error)) (err error) {
	s.planner = planner
	s.plan, err = planner()
	return err
}

// deployPlan prints the plan and, without --dry-run, applies it and adds it to the history.
func (s *session) deployPlan() error {
	if s.printPlan(s.Bool("dry-run")); s.Bool("dry-run") {
		return nil
	}
	if err := s.apply(); err != nil {
		return err
	}
	s.recordRevisions()
	return nil
}

// recordRevisions adds the applied plan to the history of each project that has jobs in it.
func (s *session) recordRevisions() {
	for _, n := range s.plan.Namespaces {
		projects := map[string]bool{}
		for _, b := range n.Batches {
			projects[b.Project] = true
		}
		for _, r := range n.Removals {
			projects[r.Project] = true
		}
		for _, name := range slices.Sorted(maps.Keys(projects)) {
			projectcli.RecordRevision(s.Context, s.deployer.Client, n.Name, name, s.origin())
		}
	}
}

// confirmAndApply asks the plan's questions, and carries it out. It plans again if another command has
// changed the objects meanwhile.
func (s *session) confirmAndApply() error {
	stale, confirmed := false, map[project.Confirmation]bool{}
	return deploy.RetryStale(func() error {
		if stale {
			s.Out.Line("Another command has changed the namespace: planning again")
			if err := s.makePlan(s.planner); err != nil {
				return err
			}
			if s.Command.Name != "delete" { // that lists the objects once they are deleted
				s.printPlan(false)
			}
		}
		stale = true
		for _, c := range s.plan.Confirmations {
			if confirmed[c] {
				continue
			}
			if err := projectcli.Ask(s.Context, c.Question); err != nil {
				return err
			}
			confirmed[c] = true
		}
		return s.deployer.Apply(s.Ctx(), s.plan, s.applyOptions())
	})
}

func (s *session) applyOptions() kubedeploy.ApplyOptions {
	return kubedeploy.ApplyOptions{Detach: !s.Bool("wait"), Timeout: s.Duration("timeout")}
}

// apply carries out the plan, and explains a failure.
func (s *session) apply() error { return s.explainFailure(s.confirmAndApply()) }

// explainFailure adds a diagnosis and an exit status to the error of a wait for workloads.
func (s *session) explainFailure(err error) error {
	if errors.Is(err, deploy.ErrStoppedWaiting) {
		s.Out.Line("Stopped waiting. Workloads that have started keep running: see `cluster ps`")
		return &cli.ExitStatus{Status: exitcode.Interrupted}
	}
	failed, ok := errors.AsType[*kubedeploy.NotReadyError](err)
	if !ok {
		return err
	}
	namespace := failed.Namespace.Name
	diagnosed := projectcli.PrintDiagnoses(s.Context, s.deployer.Client, namespace, failed.StartError)
	var lines []string
	for _, f := range failed.Failures {
		if f.TimedOut {
			f.Reason = "it is not ready after --timeout"
		}
		lines = append(lines, s.describe(namespace, f.Service)+": "+f.Reason)
	}
	if first := failed.Namespace.Workload(failed.Failures[0].Service); !diagnosed { // otherwise it has its own next steps
		key := cluster.JobKey{Namespace: namespace, ID: first.Project + "/" + first.JobID}
		lines = append(lines, fmt.Sprintf("See `%s` and `%s`", s.NameCommand("why", key), s.NameCommand("logs", key)))
	}
	return &cli.ExitStatus{Status: exitcode.Failed, Cause: errors.New(strings.Join(lines, "\n"))}
}
