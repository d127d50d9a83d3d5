// This file implements `cluster compose logs`.

package composecmd

import (
	"fmt"
	"strconv"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/tasklog"
	"github.com/cluster/cluster/cmd/internal/termfmt"
	"github.com/cluster/cluster/internal/deploy"
	"github.com/cluster/cluster/server/api"
)

func composeLogs(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "logs", Short: "print the output of a project's containers", Args: "[SERVICE…]", MaxArgs: -1,
		Long: "With --follow, lines from all nodes are merged in time order, and new containers are included.\n" +
			"With --since, --until or --timestamps, all lines are printed in time order.\n" + tasklog.TimeHelp,
		Example: "cluster compose logs -f\ncluster compose logs --tail 100 web db\ncluster compose logs -t --since 10m",
		Flags: composeFlags(append([]cli.Flag{
			&cli.BoolFlag{Name: "follow", Aliases: []string{"f"}, Usage: "follow the logs"},
			&cli.StringFlag{Name: "tail", Aliases: []string{"n"}, Usage: "start with the last `N` lines of each log (default: all)"},
			&cli.BoolFlag{Name: "no-log-prefix", Usage: "do not prefix lines with the container's name"},
		}, tasklog.TimeFlags("t")...)...),
		Run: printProjectLogs,
	})
}

func printProjectLogs(c *cli.Context) (err error) {
	tail := -1
	if text := c.String("tail"); text != "" && text != "all" {
		if tail, err = strconv.Atoi(text); err != nil || tail < 0 {
			return fmt.Errorf("read flag --tail %q: expected a number of lines, or all", cli.TruncateInput(text))
		}
	}
	times, err := tasklog.RangeFromFlags(c)
	if err != nil {
		return err
	}
	p, err := findProject(c, false)
	if err != nil {
		return err
	}
	services, err := p.deployedServices(c.Args().Slice(), false)
	if err == nil && len(services) == 0 {
		err = p.errNotDeployed()
	}
	if err != nil {
		return err
	}
	width := 0
	for _, s := range services {
		width = max(width, len(s.Name)+len("-1"))
	}
	var streamers []*tasklog.JobStreamer
	for i, s := range services {
		l := &tasklog.JobStreamer{Client: p.client, Key: s.Job.Key(), Task: s.Name, Tail: tail, Out: c.Out, Notes: c.App.Stderr,
			Streams: []tasklog.Stream{{Name: "stdout", To: c.App.Stdout}, {Name: "stderr", To: c.App.Stderr}}}
		l.Prefix = func(a api.AllocListStub) string {
			if c.Bool("no-log-prefix") {
				return ""
			}
			return c.Out.Paint(tasklog.LabelColors[i%len(tasklog.LabelColors)], termfmt.Pad(fmt.Sprintf("%s-%d", s.Name, deploy.Number(a)), width)) + " | "
		}
		streamers = append(streamers, l)
	}
	if times != nil {
		return tasklog.PrintTimedJobs(c, *times, streamers, c.Bool("follow"))
	}
	if c.Bool("follow") {
		return tasklog.Follow(c.Ctx(), streamers...)
	}
	for _, l := range streamers {
		if err := l.Print(c.Ctx()); err != nil && cluster.CodeOf(err) != cluster.CodeNotFound {
			return err
		}
	}
	return nil
}
