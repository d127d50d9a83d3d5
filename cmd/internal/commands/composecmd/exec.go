// This file implements `cluster compose exec`.

package composecmd

import (
	"slices"

	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/taskexec"
	"github.com/cluster/cluster/server/api"
)

// composeExecFlags returns the flags that `exec` and `run` share.
func composeExecFlags(more ...cli.Flag) []cli.Flag {
	return composeFlags(append(more,
		&cli.StringSliceFlag{Name: "env", Aliases: []string{"e"}, KeepSpace: true, Usage: "set the environment variable `KEY=VALUE` (repeatable)"},
		&cli.StringFlag{Name: "user", Aliases: []string{"u"}, Usage: "run as `USER[:GROUP]`, by name or ID"},
		&cli.StringFlag{Name: "workdir", Aliases: []string{"w"}, Usage: "run in directory `DIR`"},
		&cli.BoolFlag{Name: "no-tty", Aliases: []string{"T", "no-TTY"}, Usage: "do not allocate a pseudo-terminal"},
		&cli.BoolFlag{Name: "interactive", Aliases: []string{"i"}, Value: true, Usage: "pass standard input to the command (default: true)"},
		&cli.BoolFlag{Name: "tty", Aliases: []string{"t", "it", "ti"}, Usage: "the default in a terminal", Hidden: true})...)
}

func composeExec(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "exec", Short: "run a command in a running container", Args: "SERVICE " + cli.TrailingCommandArgs, MinArgs: 2, MaxArgs: -1,
		Long: "The exit status is that of the command. If the service does not run, a container of `run` is used.\n" +
			"--env needs env in the container, and --workdir and --detach need sh.",
		Example: "cluster compose exec web sh\ncluster compose exec -T -u postgres db pg_dump shop >shop.sql",
		Flags: composeExecFlags(indexFlag("the first that runs"),
			&cli.BoolFlag{Name: "detach", Aliases: []string{"d"}, Usage: "run the command in the background, and discard its output"}),
		Run: execInService,
	})
}

// detachScript starts its arguments in the background. They then belong to the container.
const detachScript = `command -v -- "$1" >/dev/null || { echo "$1: not found" >&2; exit 127; }; "$@" </dev/null >/dev/null 2>&1 &`

func execInService(c *cli.Context) error {
	p, err := findProject(c, false)
	if err != nil {
		return err
	}
	running, err := p.runningReplicas(c.Args().First(), true)
	if err != nil {
		return err
	}
	command := c.Args().Tail()
	if c.Bool("detach") {
		command = slices.Concat([]string{"sh", "-c", detachScript, "sh"}, command)
	}
	if env := c.StringSlice("env"); len(env) > 0 {
		command = slices.Concat([]string{"env"}, p.expandEnvFlags(env), command)
	}
	if dir := c.String("workdir"); dir != "" {
		command = slices.Concat([]string{"sh", "-c", `cd -- "$0" && exec "$@"`, dir}, command)
	}
	e := api.Exec{Alloc: running[0].AllocID, Task: running[0].Service, User: c.String("user"), Command: command}
	if c.Bool("detach") {
		return taskexec.Attached(c, p.client, e, p.query(), taskexec.Streams{})
	}
	return p.attach(e)
}

// attach runs a command in a task, attached to the user's standard streams.
func (p *composeProject) attach(e api.Exec) error {
	return taskexec.Attached(p.Context, p.client, e, p.query(), taskexec.Streams{Stdin: p.Bool("interactive"), AutoTerminal: !p.Bool("no-tty"), Escape: "~"})
}
