// This file implements `cluster compose run`.

package composecmd

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"

	"github.com/compose-spec/compose-go/v2/types"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli"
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
	d := &composeDeployer{composeProject: p, oneOff: &compose.OneOff{Service: s, Suffix: newOneOffSuffix(), ServicePorts: c.Bool("service-ports")}}
	if !c.Bool("no-deps") {
		d.services = slices.Sorted(maps.Keys(s.DependsOn))
	}
	if err := d.plan(); err != nil {
		return err
	}
	d.printVolumePlan()
	if err := d.apply(); err != nil {
		return err
	}
	if err := d.startDependencies(); err != nil {
		return err
	}
	if c.Bool("detach") {
		job := d.jobs[len(d.jobs)-1]
		if err := d.submit(job); err != nil {
			return err
		}
		fmt.Fprintln(c.App.Stdout, job.ID)
		return nil
	}
	return d.runInForeground()
}

// startDependencies starts the jobs that the one-off container depends on, and waits for its conditions.
func (d *composeDeployer) startDependencies() error {
	var jobs []*startingJob
	for _, j := range d.jobs[:len(d.jobs)-1] {
		s := &startingJob{id: j.ID, services: j.Services, dependsOn: j.DependsOn}
		if j.action != actionNone {
			s.submit = func() error { return d.submit(j) }
		}
		jobs = append(jobs, s)
	}
	last := &startingJob{services: []string{d.oneOff.Service.Name + " (run)"}, placeholder: true}
	for _, name := range d.services {
		on := d.oneOff.Service.DependsOn[name]
		last.dependsOn = append(last.dependsOn, compose.Dependency{Service: name, Condition: on.Condition, Optional: !on.Required})
	}
	return d.startInOrder(append(jobs, last), false)
}

// withOneOff submits the one-off job, and calls use once ready is true of its allocation. The
// job is stopped afterwards, also after an interrupt.
func (d *composeDeployer) withOneOff(remove bool, ready func(api.AllocListStub) bool, use func(api.AllocListStub) error) (err error) {
	j := d.jobs[len(d.jobs)-1]
	if err := d.readSecrets(j); err != nil {
		return err
	}
	defer func() {
		interrupted := d.Ctx()
		d.SetCtx(context.WithoutCancel(interrupted))
		_, failure := d.client.DeregisterJob(d.Ctx(), j.ID, false, d.query())
		if failure == nil {
			failure = d.awaitStopped(j.ID)
		}
		if failure == nil && remove {
			failure = d.removeJob(j.ID)
		} else {
			failure = errors.Join(failure, d.removeSecrets(j.ID))
		}
		if d.SetCtx(interrupted); failure != nil && cluster.CodeOf(failure) != cluster.CodeNotFound {
			d.Out.Warn("cannot clean up job %q: %v; `cluster compose down` removes it", j.ID, failure)
		}
	}()
	if err := d.submit(j); err != nil {
		return err
	}
	a, err := d.awaitOneOff(j.ID, ready)
	if err != nil {
		return err
	}
	return use(a)
}

// awaitOneOff returns the job's allocation once done is true of it.
func (d *composeDeployer) awaitOneOff(id string, done func(api.AllocListStub) bool) (api.AllocListStub, error) {
	for q := d.query(); ; {
		allocs, meta, err := d.client.JobAllocations(d.Ctx(), id, false, q)
		if err != nil {
			return api.AllocListStub{}, err
		}
		if i := slices.IndexFunc(allocs, done); i >= 0 {
			return allocs[i], nil
		}
		q.Index = meta.Index
	}
}
