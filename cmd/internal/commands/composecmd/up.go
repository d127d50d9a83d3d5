// This file implements `cluster compose up`, `create` and `scale`: they plan the changes, show them and
// apply them.

package composecmd

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/cli/resolve"
	"github.com/cluster/cluster/cmd/internal/project/projectcli"
	"github.com/cluster/cluster/internal/project"
	"github.com/cluster/cluster/internal/project/composefile"
	"github.com/cluster/cluster/internal/project/deploy"
)

// translationFlags returns the flags that change what a project is translated to.
func translationFlags() []cli.Flag {
	return []cli.Flag{
		&cli.BoolFlag{Name: "paths-as-volumes", Usage: "store writable absolute and ~ paths in cluster volumes instead of on one node's file system"},
		&cli.BoolFlag{Name: "use-ingress", Usage: "replace the project's own Traefik with the cluster's ingress"},
	}
}

func waitTimeoutFlag() cli.Flag {
	return &cli.IntFlag{Name: "wait-timeout", Usage: "stop waiting after `SECONDS`"}
}

// deploymentFlags returns the flags that `up` and `create` share, after more.
func deploymentFlags(more ...cli.Flag) []cli.Flag {
	return composeFlags(slices.Concat(more, []cli.Flag{
		&cli.BoolFlag{Name: "dry-run", Usage: "show the plan with the changes to each job, and change nothing"},
		&cli.BoolFlag{Name: "build", Usage: "build images even if the cluster has them"},
		&cli.BoolFlag{Name: "no-build", Usage: "do not build missing images"},
		composeBuilderFlag(),
		&cli.StringFlag{Name: "pull", Usage: "with `POLICY` always, use the newest image of each tag (default: missing)"},
		&cli.BoolFlag{Name: "quiet-pull", Hidden: true, Usage: "no effect: nodes pull the images"},
		&cli.BoolFlag{Name: "quiet-build", Hidden: true, Usage: "no effect"},
		&cli.BoolFlag{Name: "force-recreate", Usage: "replace containers even if nothing has changed"},
		&cli.BoolFlag{Name: "no-recreate", Usage: "keep running containers even if their service has changed"},
		&cli.BoolFlag{Name: "remove-orphans", Usage: "remove services that are no longer in the files, and exited containers of run (COMPOSE_REMOVE_ORPHANS)"},
		&cli.StringSliceFlag{Name: "scale", Usage: "run `SERVICE=N` replicas (repeatable)"},
		&cli.StringFlag{Name: "node", Usage: "use `NODE` for the project's host paths, devices and new volumes"},
		&cli.BoolFlag{Name: "from-docker", Usage: "stop the project in Docker Engine on this host, and copy its volumes"},
		&cli.BoolFlag{Name: "reseed", Usage: "copy the local files that have changed into their volumes again"},
		projectcli.YesFlag(),
	}, pathFlags(), translationFlags())...)
}

func noDepsFlag() cli.Flag {
	return &cli.BoolFlag{Name: "no-deps", Usage: "do not deploy the services that the named ones depend on"}
}

func composeUp(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "up", Short: "deploy a project, and wait until its services are healthy", Args: "[SERVICE…]", MaxArgs: -1,
		Long: "Shows the plan, and starts the services in the order of depends_on. Only services that have\n" +
			"changed are replaced. Nothing starts if a service cannot run.\n\n" +
			"With --attach, --attach-dependencies, --exit-code-from or --abort-on-container-*, it prints the\n" +
			"logs until the services have exited, and Ctrl-C stops them.\n\n" +
			"Exit status: 0 success, 1 error, 2 a service failed, 130 interrupted (started services continue).\n" +
			"With --exit-code-from or --abort-on-container-*, it is that of the container.",
		Example: "cluster compose up\ncluster compose -f compose.yaml -f prod.yaml up -d\ncluster compose up --dry-run\n" +
			"cluster compose up --build --scale web=3 web\ncluster compose up --from-docker --paths in-place\ncluster compose up --exit-code-from tests",
		Flags: deploymentFlags(append([]cli.Flag{
			&cli.BoolFlag{Name: "detach", Aliases: []string{"d"}, Usage: "wait until the containers have started, and for health only where others depend on it"},
			&cli.BoolFlag{Name: "wait", Usage: "wait until all services are healthy, also with -d"},
			waitTimeoutFlag(), stopTimeoutFlag(), noDepsFlag(),
			&cli.BoolFlag{Name: "always-recreate-deps", Usage: "replace the containers of the services that the named ones depend on"},
			&cli.BoolFlag{Name: "no-start", Usage: "do not start the services, like compose create"},
			&cli.BoolFlag{Name: "menu", Hidden: true, Usage: "no effect"},
		}, attachFlags()...)...),
		Run: runUp,
	})
}

func runUp(c *cli.Context) error {
	_, err := up(c, composeOptions(c, c.Args().Slice()...), c.Bool("dry-run"))
	return err
}

const createCommandName, scaleCommandName = "create", "scale"

func composeCreate(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: createCommandName, Short: "deploy a project without starting its services", Args: "[SERVICE…]", MaxArgs: -1,
		Long: "Builds the images, creates and fills the volumes, and registers each new or changed service as a\n" +
			"stopped job, which `start` or `up` starts. Unchanged services keep running.",
		Example: "cluster compose create\ncluster compose create --build web",
		Flags:   deploymentFlags(), Run: runUp,
	})
}

func composeScale(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: scaleCommandName, Short: "set the number of a service's replicas", Args: "SERVICE=N…", MinArgs: 1, MaxArgs: -1,
		Long: "The same as `up --scale SERVICE=N SERVICE`, so it also deploys the service's other changes. The\n" +
			"next `up` returns to the number in the files.",
		Example: "cluster compose scale web=3 worker=0",
		Flags: composeFlags(noDepsFlag(), projectcli.YesFlag(),
			&cli.BoolFlag{Name: "dry-run", Usage: "show the plan, and change nothing"}),
		Run: func(c *cli.Context) error {
			var services []string
			for _, text := range c.Args().Slice() {
				name, _, _ := strings.Cut(text, "=")
				services = append(services, name)
			}
			_, err := up(c, composeOptions(c, services...), c.Bool("dry-run"))
			return err
		},
	})
}

// up deploys a project, and reports whether that changes anything.
func up(c *cli.Context, o composefile.Options, dryRun bool) (changes bool, err error) {
	if policy := c.String("pull"); policy != "" && policy != "always" && policy != "missing" {
		return false, fmt.Errorf("read flag --pull %q: expected always or missing", cli.TruncateInput(policy))
	}
	if err := checkUpFlags(c); err != nil {
		return false, err
	}
	p, err := openProject(c, o)
	if err != nil {
		return false, err
	}
	if err := p.applyScale(); err != nil {
		return false, err
	}
	request, err := p.upRequest(o.Services)
	if err != nil {
		return false, err
	}
	source := p.translator()
	if err := p.choosePaths(source); err != nil {
		return false, err
	}
	in := p.input(source)
	if dryRun {
		return p.previewPlan(in, request)
	}
	if err := p.engine.AwaitUnlocked(c.Ctx()); err != nil {
		return false, err
	}
	var plan *project.Plan
	err = p.withStopTimeout(func() (err error) {
		plan, err = p.planAndApply(in, request, func(plan *project.Plan) { p.printPlan(plan, false) })
		return err
	})
	if err == nil {
		projectcli.RecordRevision(p.Context, p.client, p.namespace, p.name, request.Origin.Location)
	}
	if plan != nil && len(plan.DockerContainers) > 0 {
		defer p.Out.Line("Docker's volumes are unchanged. To go back to them, run `cluster down` and `docker compose up -d --force-recreate`")
	}
	switch {
	case attaches(c) && plan != nil:
		return true, p.attachToPlan(plan, err)
	case err != nil:
		return false, err
	case request.NoStart:
		return plan.HasChanges(), nil
	}
	if c.Bool("detach") || c.Command.Name == scaleCommandName {
		if err := p.withStopTimeout(func() error { return p.awaitStarted(changedJobs(plan)) }); err != nil {
			return false, err
		}
	}
	return plan.HasChanges(), p.printSummary(plan)
}

func changedJobs(plan *project.Plan) (ids []string) {
	for _, j := range plan.Jobs {
		if j.Action != project.ActionNone {
			ids = append(ids, j.ID)
		}
	}
	return ids
}

// startTimeout limits the wait for containers to start, unless --wait-timeout is set.
const startTimeout = time.Minute

// awaitStarted waits until the jobs' containers run, so that the next command of a script finds them.
// The jobs are deployed either way, so only an interrupt is an error.
func (p *composeProject) awaitStarted(ids []string) error {
	if len(ids) == 0 {
		return nil
	}
	var services []deploy.Service
	var starting []string
	err := p.engine.LoadJobs(p.Ctx())
	if err == nil {
		services, err = p.deployedServices(nil, true)
	}
	if err == nil {
		services = slices.DeleteFunc(services, func(s deploy.Service) bool { return !slices.Contains(ids, s.Job.ID) })
		starting, err = p.engine.AwaitStarted(p.Ctx(), services, cmp.Or(p.waitTimeout(), startTimeout))
	}
	switch {
	case p.Ctx().Err() != nil:
		return p.explain(deploy.ErrStoppedWaiting)
	case err != nil:
		p.Out.Warn("cannot tell whether the containers have started: %v: see `cluster ps`", err)
	case len(starting) > 0:
		p.Out.Warn("stopped waiting for %s, whose containers are still starting or being replaced: see `cluster ps`", strings.Join(starting, ", "))
	}
	return nil
}

// conflictingUpFlags lists, for a flag, those that cannot be used with it.
var conflictingUpFlags = [][]string{
	{"build", "no-build"},
	{"no-recreate", "force-recreate", "always-recreate-deps", "reseed"},
	{"abort-on-container-failure", "abort-on-container-exit"},
	append([]string{"detach"}, attachingFlags...),
	append([]string{"wait"}, attachingFlags...),
	append([]string{"no-start"}, attachingFlags...),
}

func checkUpFlags(c *cli.Context) error {
	for _, names := range conflictingUpFlags {
		if i := slices.IndexFunc(names[1:], func(name string) bool { return isUsed(c, name) }); i >= 0 && isUsed(c, names[0]) {
			return fmt.Errorf("--%s and --%s contradict each other: omit one", names[0], names[1+i])
		}
	}
	return nil
}

// isUsed reports whether a flag is set to anything but false.
func isUsed(c *cli.Context, flag string) bool { return c.IsSet(flag) && c.Value(flag) != false }

// upRequest returns what the flags ask for.
func (p *composeProject) upRequest(services []string) (r project.Request, err error) {
	r = project.Request{Origin: p.origin(), Services: services, NoDependencies: p.Bool("no-deps"),
		RemoveOrphans: p.isEnabled("remove-orphans", "COMPOSE_REMOVE_ORPHANS"), Recreate: p.Bool("force-recreate"),
		Reseed: p.Bool("reseed"), Rebuild: p.Bool("build"), Pull: p.String("pull") == "always",
		RecreateDependencies: p.Bool("always-recreate-deps"), NoRecreate: p.Bool("no-recreate"), Rerun: attaches(p.Context),
		NoStart: p.Bool("no-start") || p.Command.Name == createCommandName, FromDocker: p.Bool("from-docker")}
	if r.FromDocker && len(services) > 0 {
		return r, errors.New("--from-docker applies to the whole project: omit the services")
	}
	if err := p.checkAttachFlags(); err != nil {
		return r, err
	}
	if name := p.String("node"); name != "" {
		r.Node, err = resolve.NodeID(p.Context, p.client, name)
	}
	return r, err
}

func (p *composeProject) previewPlan(in deploy.Input, request project.Request) (changes bool, err error) {
	plan, err := p.engine.Plan(p.Ctx(), in, request)
	if err != nil {
		return false, p.explain(err)
	}
	for _, build := range plan.Builds {
		p.Out.Line("The image of service %q would be built first", build.Service)
	}
	p.printPlan(plan, true)
	return plan.HasChanges(), nil
}

// planAndApply makes a plan, asks its questions, and applies it. It passes the plan to show once the
// builds have made it final.
func (p *composeProject) planAndApply(in deploy.Input, request project.Request, show func(*project.Plan)) (final *project.Plan, err error) {
	if err := p.checkDirectory("Change"); err != nil {
		return nil, err
	}
	p.OnPlanned = func(plan *project.Plan) {
		final = plan
		show(plan)
	}
	err = deploy.RetryStale(func() error {
		plan, err := p.engine.Plan(p.Ctx(), in, request)
		if err != nil {
			return err
		}
		if len(plan.Builds) > 0 && p.Bool("no-build") {
			return fmt.Errorf("deploy service %q: its image has not been built: omit --no-build", plan.Builds[0].Service)
		}
		if err := p.AskAll(plan.Confirmations); err != nil {
			return err
		}
		return p.engine.Apply(p.Ctx(), in, plan, deploy.ApplyOptions{Confirmed: p.Confirmed,
			Detach: p.Bool("detach") && !p.Bool("wait") || attaches(p.Context), Timeout: p.waitTimeout()})
	})
	return final, p.explain(err)
}

// waitTimeout returns --wait-timeout, or 0 if it is not set or the command has no such flag.
func (p *composeProject) waitTimeout() time.Duration {
	return time.Duration(p.Int("wait-timeout")) * time.Second
}

func (p *composeProject) applyScale() error {
	counts := p.StringSlice("scale")
	if p.Command.Name == scaleCommandName {
		counts = p.Args().Slice()
	}
	for _, text := range counts {
		name, number, _ := strings.Cut(text, "=")
		count, err := strconv.ParseUint(number, 10, 16)
		s, exists := p.source.Services[name]
		if err != nil || !exists {
			return fmt.Errorf("scale %q: expected SERVICE=N, with one of %s", cli.TruncateInput(text), strings.Join(p.source.ServiceNames(), ", "))
		}
		s.SetScale(int(count))
		p.source.Services[name] = s
	}
	return nil
}
