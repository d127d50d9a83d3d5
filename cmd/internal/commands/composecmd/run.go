// This file implements `cluster compose run`.

package composecmd

import (
	"context"
	"crypto/rand"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"

	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/project/projectcli"
	"github.com/cluster/cluster/internal/project"
	"github.com/cluster/cluster/internal/project/deploy"
	"github.com/cluster/cluster/jobspec/compose"
	"github.com/cluster/cluster/server/api"
)

func composeRun(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "run", Short: "run a command once, in a new container of a service", Args: "SERVICE [" + cli.TrailingCommandArgs + "]", MinArgs: 1, MaxArgs: -1,
		Long: "Starts the service's dependencies first. The container has the service's networks and volumes, but\n" +
			"not its names, ports or anonymous volumes. The exit status is that of the command.\n\n" +
			"With --volume, a path that a service writes to is the same storage as the service's, and a read-only\n" +
			"path in the project is copied. Any other path is one on the project's node, which must allow it.\n" +
			"If the project keeps paths in place, such a path stays registered as a volume until `down -v`.\n\n" +
			"Without a terminal, or with -T, the standard streams carry any bytes, and the container is killed\n" +
			"if the connection is lost. With a terminal, the command runs beside sh, instead of as process 1.",
		Example: "cluster compose run --rm web ./manage.py migrate\ncluster compose run --rm --no-deps --entrypoint sh web\n" +
			"cluster compose run --rm -v ./dump.sql:/dump.sql:ro db psql -h db -f /dump.sql",
		Flags: composeExecFlags(
			&cli.BoolFlag{Name: "rm", Usage: "remove the container and its logs when it exits"},
			&cli.BoolFlag{Name: "detach", Aliases: []string{"d"}, Usage: "print the job's ID, and return once the container has started"},
			&cli.BoolFlag{Name: "no-deps", Usage: "do not start the service's dependencies"},
			&cli.BoolFlag{Name: "build", Usage: "build the images first"},
			composeBuilderFlag(),
			&cli.BoolFlag{Name: "service-ports", Aliases: []string{"P"}, Usage: "publish the service's ports"},
			&cli.StringFlag{Name: "entrypoint", Usage: "replace the entrypoint with `COMMAND`"},
			&cli.StringSliceFlag{Name: "volume", Aliases: []string{"v", "volumes"}, KeepSpace: true, Usage: "also mount `[SOURCE:]TARGET[:ro]`, a volume or a path (repeatable)"},
			&cli.StringSliceFlag{Name: "publish", Usage: "publish `[HOST_PORT:]PORT`; -p is the same if the value has a colon (repeatable)"},
			&cli.StringSliceFlag{Name: "env-from-file", KeepSpace: true, Usage: "set the environment variables in `FILE` (repeatable)"},
			&cli.StringSliceFlag{Name: "label", Aliases: []string{"l"}, KeepSpace: true, Usage: "set the label `KEY=VALUE` (repeatable)"},
			&cli.StringSliceFlag{Name: "cap-add", Usage: "add `CAPABILITY` (repeatable)"},
			&cli.StringSliceFlag{Name: "cap-drop", Usage: "drop `CAPABILITY` (repeatable)"},
			&cli.StringFlag{Name: "pull", Usage: "with `POLICY` always, use the newest image of each tag (default: missing)"},
			&cli.BoolFlag{Name: "remove-orphans", Usage: "first remove services that are no longer in the files, and exited containers of run"},
			&cli.BoolFlag{Name: "quiet", Aliases: []string{"q"}, Usage: "print no progress, only the command's output, warnings and errors"},
			&cli.BoolFlag{Name: "quiet-build", Usage: "do not print the progress of builds on nodes"},
			&cli.BoolFlag{Name: "quiet-pull", Usage: "no effect: nodes pull images silently", Hidden: true},
			&cli.StringFlag{Name: "name", Usage: "no effect: the container is named after its job", Hidden: true}, projectcli.YesFlag()),
		Run: runOneOff,
	})
}

// expandEnvFlags gives each KEY without a value that of the environment or .env, or drops it.
func (p *composeProject) expandEnvFlags(flags []string) (all []string) {
	lookup := os.LookupEnv
	if p.source != nil {
		lookup = p.source.Environment.Resolve
	}
	for _, text := range flags {
		if strings.Contains(text, "=") {
			all = append(all, text)
		} else if value, set := lookup(text); set {
			all = append(all, text+"="+value)
		}
	}
	return all
}

func newOneOffSuffix() string { return strings.ToLower(rand.Text()[:8]) }

func runOneOff(c *cli.Context) error {
	c.Out.Out = c.App.Stderr // standard output is the command's
	if c.Bool("quiet") || c.String("progress") == "quiet" {
		c.Out.Out = io.Discard
	}
	if err := checkChoice("pull", c.String("pull"), "always", "missing", "policy"); err != nil {
		return err
	}
	if c.IsSet("name") {
		c.Out.Warn("--name has no effect: the container is named after its job, which `cluster ps` shows")
	}
	name := c.Args().First()
	p, err := openProject(c, composeOptions(c, name))
	if err != nil {
		return err
	}
	s, err := p.oneOffService(name)
	if err != nil {
		return err
	}
	if err := p.removeOrphansIfAsked(); err != nil {
		return err
	}
	if p.engine.HasActiveRun(name) {
		c.Out.Warn("a scheduled run of service %q has not finished, and this one runs beside it", name)
	}
	source := p.translator()
	source.OneOff = &compose.OneOff{Service: s, Suffix: newOneOffSuffix(), ServicePorts: c.Bool("service-ports") || c.IsSet("publish")}
	r := &oneOffRunner{composeProject: p, oneOff: source.OneOff, in: p.input(source)}
	request := project.Request{Origin: p.origin(), NoDependencies: c.Bool("no-deps"), Rebuild: c.Bool("build"), Pull: c.String("pull") == "always"}
	if r.plan, err = p.planAndApply(r.in, request, p.printVolumePlan); err != nil {
		return err
	}
	if r.plan.Record.NodeName != "" && c.IsSet("volume") {
		c.Out.Line("Host paths are on node %s", r.plan.Record.NodeName)
	}
	if !c.Bool("detach") {
		return r.runInForeground()
	}
	if err := r.translate(); err != nil {
		return err
	}
	if err := r.run.Submit(c.Ctx()); err != nil {
		return err
	}
	fmt.Fprintln(c.App.Stdout, r.run.Job.ID)
	return p.awaitStarted([]string{r.run.Job.ID})
}

func (p *composeProject) removeOrphansIfAsked() error {
	orphans := slices.Concat(p.engine.Orphans(p.source.DeclaredJobs(p.engine.Record())), p.engine.FinishedOneOffs())
	if len(orphans) == 0 || !p.Bool("remove-orphans") {
		return nil
	}
	return p.removeJobs(orphans)
}

// oneOffRunner runs the container of `compose run`, once its volumes and dependencies are ready.
type oneOffRunner struct {
	*composeProject
	oneOff *compose.OneOff // shared with in.Source
	in     deploy.Input
	plan   *project.Plan
	run    *deploy.OneOff // set by translate
}

// translate makes the job for the current value of oneOff.
func (r *oneOffRunner) translate() (err error) {
	r.run, err = r.engine.OneOff(r.Ctx(), r.in)
	return err
}

// withOneOff submits the one-off job, and calls use once ready is true of its allocation. The
// job is stopped afterwards, also after an interrupt.
func (r *oneOffRunner) withOneOff(remove bool, ready func(api.AllocListStub) bool, use func(api.AllocListStub) error) error {
	defer func() {
		if err := r.run.Finish(context.WithoutCancel(r.Ctx()), remove); err != nil {
			r.Out.Warn("cannot clean up job %q: %v; `cluster down` removes it", r.run.Job.ID, err)
		}
	}()
	if err := r.run.Submit(r.Ctx()); err != nil {
		return err
	}
	a, err := r.run.Await(r.Ctx(), ready)
	if err != nil {
		return err
	}
	return use(a)
}
