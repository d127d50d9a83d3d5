// This file implements `cluster compose exec`.

package composecmd

import (
	"slices"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/taskexec"
	"github.com/cluster/cluster/internal/deploy"
	"github.com/cluster/cluster/server/api"
)

// composeExecFlags returns the flags that `exec` and `run` share.
func composeExecFlags(more ...cli.Flag) []cli.Flag {
	return composeFlags(append(more,
		&cli.StringSliceFlag{Name: "env", Aliases: []string{"e"}, KeepSpace: true, Usage: "set the environment variable `KEY=VALUE` (repeatable)"},
		&cli.StringFlag{Name: "workdir", Aliases: []string{"w"}, Usage: "run in directory `DIR`"},
		&cli.BoolFlag{Name: "no-tty", Aliases: []string{"T", "no-TTY"}, Usage: "do not allocate a pseudo-terminal"},
		&cli.BoolFlag{Name: "interactive", Aliases: []string{"i"}, Value: true, Usage: "pass standard input to the command (default: true)"},
		&cli.BoolFlag{Name: "tty", Aliases: []string{"t", "it", "ti"}, Usage: "the default in a terminal", Hidden: true})...)
}

func composeExec(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "exec", Short: "run a command in a running container", Args: "SERVICE " + cli.TrailingCommandArgs, MinArgs: 2, MaxArgs: -1,
		Long:    "The exit status is that of the command. --env needs env in the container, and --workdir needs sh.",
		Example: "cluster compose exec web sh\ncluster compose exec -T db pg_dump shop >shop.sql",
		Flags:   composeExecFlags(&cli.IntFlag{Name: "index", Usage: "use replica `N`, from 1 (default: the first that runs)"}),
		Run: func(c *cli.Context) error {
			p, err := findProject(c, false)
			if err != nil {
				return err
			}
			services, err := p.deployedServices(c.Args().Slice()[:1], false)
			if err != nil {
				return err
			}
			s := services[0]
			allocs, err := p.engine.Replicas(c.Ctx(), s)
			if err != nil {
				return err
			}
			i := slices.IndexFunc(allocs, func(a api.AllocListStub) bool {
				return a.ClientStatus == cluster.ClientRunning && a.DesiredStatus == cluster.DesiredRun && a.TaskStates[s.Name].State == cluster.TaskRunning &&
					(!c.IsSet("index") || deploy.Number(a) == c.Int("index"))
			})
			if i < 0 {
				return cluster.Errorf(cluster.CodeNotFound, "service %q has no such running container: see `cluster compose ps -a`", s.Name)
			}
			command := c.Args().Tail()
			if env := c.StringSlice("env"); len(env) > 0 {
				command = slices.Concat([]string{"env"}, p.expandEnvFlags(env), command)
			}
			if dir := c.String("workdir"); dir != "" {
				command = slices.Concat([]string{"sh", "-c", `cd -- "$0" && exec "$@"`, dir}, command)
			}
			return p.attach(api.Exec{Alloc: allocs[i].ID, Task: s.Name, Command: command})
		},
	})
}

// attach runs a command in a task, attached to the user's standard streams.
func (p *composeProject) attach(e api.Exec) error {
	return taskexec.Attached(p.Context, p.client, e, p.query(), taskexec.Streams{Stdin: p.Bool("interactive"), AutoTerminal: !p.Bool("no-tty"), Escape: "~"})
}
