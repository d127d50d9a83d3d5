// This file implements `cluster job logs`, which merges the logs of a job's allocations.

package jobcmd

import (
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/output/tasklog"
	"github.com/cluster/cluster/server/api"
)

func jobLogs(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "logs", Short: "print the logs of all allocations of a job", Args: "JOB [TASK]", MinArgs: 1, MaxArgs: 2,
		Long: "Each line is prefixed with its allocation. With -f, lines from all nodes are merged in time\n" +
			"order, new allocations are included, and the command exits when the job stops. Without -f, the\n" +
			"running allocations are printed one after another, or the most recently stopped ones if none is\n" +
			"running.\n\n" +
			"With -since, -until, -grep or -timestamps, all lines are printed in time order. A search also\n" +
			"includes the job's launches, and finds a job that no longer exists by its full ID.\n" + tasklog.SearchHelp,
		Example: "cluster job logs -f web\ncluster job logs -tail 100 web server\ncluster job logs -since 1h -until 30m -timestamps web\ncluster job logs -since 24h -grep '(?i)error' web",
		Flags: append([]cli.Flag{
			&cli.BoolFlag{Name: "f", Usage: "follow the logs"},
			&cli.GenericFlag{Name: "tail", Value: &cli.LineCountValue{DefaultCount: tasklog.DefaultTailLines}, Usage: "start with the last `N` lines of each log (10 if N is omitted)"},
			&cli.GenericFlag{Name: "n", Value: &cli.LineCountValue{DefaultCount: tasklog.DefaultTailLines}, Usage: "same as -tail `N`"},
			&cli.StringFlag{Name: "group", Usage: "show only allocations of group `NAME`"},
			tasklog.AllocFlag(),
			&cli.StringFlag{Name: "task", Usage: "show only task `NAME`"},
			&cli.BoolFlag{Name: "stdout", Usage: "show only standard output"},
			&cli.BoolFlag{Name: "stderr", Usage: "show only standard error"},
		}, tasklog.TimeFlags()...),
		RunWithClient: func(c *cli.Context, client *api.Client) error {
			times, err := tasklog.RangeFromFlags(c)
			if err != nil {
				return err
			}
			key, err := tasklog.FindJob(c, client, c.Args().First(), times)
			if err != nil {
				return err
			}
			tail, _, err := tasklog.StartFromFlags(c)
			if err != nil {
				return err
			}
			task := c.String("task")
			if c.NArg() == 2 {
				task = c.Args().Get(1)
			}
			l := &tasklog.JobStreamer{Client: client, Key: key, Group: c.String("group"), Task: task, Tail: tail, Out: c.Out, Notes: c.App.Stderr}
			if l.Alloc, err = tasklog.AllocFromFlag(c); err != nil {
				return err
			}
			if !c.Bool("stderr") || c.Bool("stdout") {
				l.Streams = append(l.Streams, tasklog.Stream{Name: "stdout", To: c.App.Stdout})
			}
			if !c.Bool("stdout") || c.Bool("stderr") {
				l.Streams = append(l.Streams, tasklog.Stream{Name: "stderr", To: c.App.Stderr})
			}
			if times != nil {
				return tasklog.PrintTimedJobs(c, *times, tasklog.JobSet{Jobs: []*tasklog.JobStreamer{l}, NoLogs: l.CheckFilter(c.Ctx())}, c.Bool("f"))
			}
			if !c.Bool("f") {
				return l.Print(c.Ctx())
			}
			return tasklog.Follow(c.Ctx(), l)
		},
	})
}
