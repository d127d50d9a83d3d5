// This file implements `cluster compose run`.

package composecmd

import (
	"context"
	"crypto/rand"
	"fmt"
	"maps"
	"os"
	"strings"

	"github.com/compose-spec/compose-go/v2/types"

	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/internal/deploy"
	"github.com/cluster/cluster/internal/project"
	"github.com/cluster/cluster/jobspec/compose"
	"github.com/cluster/cluster/server/api"
)

func composeRun(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "run", Short: "run a command once, in a new container of a service", Args: "SERVICE [" + cli.TrailingCommandArgs + "]", MinArgs: 1, MaxArgs: -1,
		Long: "Starts the service's dependencies first. The container has the service's networks and volumes, but\n" +
			"not its names or ports. The exit status is that of the command.\n\n" +
			"Without a terminal, or with -T, the standard streams carry any bytes, and the container is killed\n" +
			"if the connection is lost. With a terminal, the command runs beside sh, instead of as process 1.",
		Example: "cluster compose run --rm web ./manage.py migrate\ncluster compose run --rm --no-deps --entrypoint sh web",
		Flags: composeExecFlags(
			&cli.BoolFlag{Name: "rm", Usage: "remove the container and its logs when it exits"},
			&cli.BoolFlag{Name: "detach", Aliases: []string{"d"}, Usage: "print the job's ID, and do not wait"},
			&cli.BoolFlag{Name: "no-deps", Usage: "do not start the service's dependencies"},
			&cli.BoolFlag{Name: "build", Usage: "build the images first"},
			composeBuilderFlag(),
			&cli.BoolFlag{Name: "service-ports", Aliases: []string{"P"}, Usage: "publish the service's ports"},
			&cli.StringFlag{Name: "entrypoint", Usage: "replace the entrypoint with `COMMAND`"},
			&cli.StringFlag{Name: "user", Aliases: []string{"u"}, Usage: "run as `USER`"}, yesFlag()),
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

// oneOffService returns the service with the overrides of the command line.
func (p *composeProject) oneOffService(name string) (types.ServiceConfig, error) {
	s := p.source.Services[name]
	s.Tty, s.StdinOpen = false, false
	if p.IsSet("entrypoint") {
		s.Entrypoint, s.Command = types.ShellCommand{}, nil
		if err := s.Entrypoint.DecodeMapstructure(p.String("entrypoint")); err != nil {
			return s, fmt.Errorf("read flag --entrypoint: %w", err)
		}
	}
	if p.NArg() > 1 {
		s.Command = p.Args().Tail()
	}
	if p.IsSet("user") {
		s.User = p.String("user")
	}
	if p.IsSet("workdir") {
		s.WorkingDir = p.String("workdir")
	}
	env := types.MappingWithEquals{}
	maps.Copy(env, s.Environment)
	s.Environment = env.OverrideBy(types.NewMappingWithEquals(p.expandEnvFlags(p.StringSlice("env"))))
	return s, nil
}

func newOneOffSuffix() string { return strings.ToLower(rand.Text()[:8]) }

func runOneOff(c *cli.Context) error {
	c.Out.Out = c.App.Stderr // standard output is the command's
	name := c.Args().First()
	p, err := openProject(c, composeOptions(c, name))
	if err != nil {
		return err
	}
	s, err := p.oneOffService(name)
	if err != nil {
		return err
	}
	source := p.translator()
	source.OneOff = &compose.OneOff{Service: s, Suffix: newOneOffSuffix(), ServicePorts: c.Bool("service-ports")}
	r := &oneOffRunner{composeProject: p, oneOff: source.OneOff, in: p.input(source)}
	request := project.Request{Origin: p.origin(), NoDependencies: c.Bool("no-deps"), Rebuild: c.Bool("build")}
	if r.plan, err = p.planAndApply(r.in, request, p.printVolumePlan); err != nil {
		return err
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
	return nil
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
			r.Out.Warn("cannot clean up job %q: %v; `cluster compose down` removes it", r.run.Job.ID, err)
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
