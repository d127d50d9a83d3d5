// This file implements `cluster alloc logs`.

package alloccmd

import (
	"cmp"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"

	"golang.org/x/sync/errgroup"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/cli/resolve"
	"github.com/cluster/cluster/cmd/internal/output/display"
	"github.com/cluster/cluster/cmd/internal/output/tasklog"
	"github.com/cluster/cluster/server/api"
)

// LogsSpec defines `cluster alloc logs`.
func LogsSpec() cli.Spec {
	return cli.Spec{
		Name: "logs", Short: "print a task's logs", Args: "ID [TASK]", MaxArgs: 2,
		Long: "Prints standard output by default. With only -f, it follows both streams and writes each to the\n" +
			"matching local stream. If the agent is briefly unavailable, following resumes at the same\n" +
			"position. For an allocation that the servers no longer list, use `cluster job logs -alloc`.\n\n" +
			"With -since, -until, -grep or -timestamps, it prints both streams in time order.\n" + tasklog.TimeHelp,
		Example: "cluster alloc logs 8d3c1f7a\ncluster alloc logs -f -tail 20 8d3c1f7a web\ncluster alloc logs -stderr -job web\n" +
			"cluster alloc logs -since 10m -timestamps 8d3c1f7a",
		Flags: append([]cli.Flag{
			&cli.BoolFlag{Name: "f", Usage: "follow the logs"},
			&cli.GenericFlag{Name: "tail", Value: &cli.LineCountValue{DefaultCount: tasklog.DefaultTailLines}, Usage: "start with the last `N` lines (10 if N is omitted)"},
			&cli.GenericFlag{Name: "n", Value: &cli.LineCountValue{DefaultCount: tasklog.DefaultTailLines}, Usage: "same as -tail `N`"},
			&cli.StringFlag{Name: "c", Usage: "start with the last `N` bytes"},
			&cli.BoolFlag{Name: "stderr", Usage: "show standard error"},
			&cli.BoolFlag{Name: "stdout", Usage: "show standard output"},
			&cli.StringFlag{Name: "task", Usage: "show task `NAME`, if the allocation has several"},
			&cli.StringFlag{Name: "job", Usage: "use a running allocation of job `ID`"},
		}, tasklog.TimeFlags()...),
		RunWithClient: printLogs,
	}
}

func printLogs(c *cli.Context, client *api.Client) error {
	times, err := tasklog.RangeFromFlags(c)
	if err != nil {
		return err
	}
	a, task, err := resolveTask(c, client)
	if err != nil {
		return err
	}
	tail, bytes, err := tasklog.StartFromFlags(c)
	if err != nil {
		return err
	}
	stdout, stderr := c.Bool("stdout"), c.Bool("stderr")
	if !stdout && !stderr {
		stdout, stderr = true, c.Bool("f") || times != nil
	}
	var readers []*tasklog.Reader
	for _, stream := range []struct {
		wanted bool
		name   string
		to     io.Writer
	}{{stdout, "stdout", c.App.Stdout}, {stderr, "stderr", c.App.Stderr}} {
		if stream.wanted {
			readers = append(readers, &tasklog.Reader{Client: client, Alloc: a, Task: task, Stream: stream.name, To: stream.to, Notes: c.App.Stderr, Tail: tail, Bytes: bytes})
		}
	}
	if times != nil {
		return tasklog.PrintTimed(c, *times, readers, c.Bool("f"))
	}
	group, ctx := errgroup.WithContext(c.Ctx())
	for _, l := range readers {
		group.Go(func() error { return l.Run(ctx, c.Bool("f")) })
	}
	err = group.Wait()
	if c.Bool("f") && c.Ctx().Err() != nil {
		return nil // interrupted by the user
	}
	return err
}

// mainTasks returns the allocation's tasks that are not lifecycle hooks. If there is exactly one,
// it is the default task.
func mainTasks(a *cluster.Allocation) []string {
	return slices.DeleteFunc(display.TaskNames(a), func(name string) bool {
		t := a.Group().Task(name)
		return t == nil || t.Lifecycle != nil
	})
}

// resolveTask returns the allocation and task that the arguments select.
func resolveTask(c *cli.Context, client *api.Client) (*cluster.Allocation, string, error) {
	id, task, err := cluster.ID{}, c.Args().Get(1), error(nil)
	job := c.String("job")
	if job == cli.JobInFirstArg {
		job = c.Args().First()
	} else if job != "" {
		task = c.Args().First()
	}
	if name := c.String("task"); name != "" {
		task = name
	}
	if job != "" {
		id, err = runningAllocation(c, client, job, task)
	} else if c.NArg() == 0 {
		return nil, "", fmt.Errorf("read logs: specify an allocation ID or -job ID")
	} else {
		id, err = resolve.AllocID(c, client, c.Args().First())
	}
	if err != nil {
		return nil, "", err
	}
	a, _, err := client.Allocation(c.Ctx(), id, api.Query{Namespace: resolve.LookupNamespace(c)})
	if err != nil {
		return nil, "", err
	}
	names := display.TaskNames(a)
	if main := mainTasks(a); task == "" && len(main) == 1 {
		return a, main[0], nil
	}
	switch {
	case task == "":
		return nil, "", fmt.Errorf("read logs of allocation %s: it has several tasks; specify one of: %s", a.ID.Short(), strings.Join(names, ", "))
	case a.Group() == nil || a.Group().Task(task) == nil:
		return nil, "", unknownTaskError(a, task)
	}
	return a, task, nil
}

// byJobFlag returns the -job flag, which accepts a job ID in place of an allocation ID. See
// resolveAllocOrJob.
func byJobFlag() cli.Flag {
	return &cli.BoolFlag{Name: "job", Usage: "treat ID as a job ID and use one of its running allocations"}
}

// resolveAllocOrJob resolves an allocation ID prefix or, with -job, picks an allocation of the job.
func resolveAllocOrJob(c *cli.Context, client *api.Client, input, task string) (cluster.ID, error) {
	if c.Bool("job") {
		return runningAllocation(c, client, input, task)
	}
	return resolve.AllocID(c, client, input)
}

// runningAllocation picks an allocation of a job. It prefers those that have the task, then running
// ones, then the newest.
func runningAllocation(c *cli.Context, client *api.Client, input, task string) (cluster.ID, error) {
	key, err := resolve.Job(c, client, input)
	if err != nil {
		return cluster.ID{}, err
	}
	list, _, err := client.JobAllocations(c.Ctx(), key.ID, false, api.Query{Namespace: key.Namespace})
	if err != nil {
		return cluster.ID{}, err
	}
	if len(list) == 0 {
		return cluster.ID{}, cluster.Errorf(cluster.CodeNotFound, "find allocation of job %q: the job has no allocations: see `%s`", key.ID, c.JobCommand("status", key))
	}
	rank := func(a api.AllocListStub) (rank int) {
		if _, has := a.TaskStates[task]; has {
			rank = 2
		}
		if a.ClientStatus == cluster.ClientRunning {
			rank++
		}
		return rank
	}
	var names []string
	for _, a := range list {
		names = slices.AppendSeq(names, maps.Keys(a.TaskStates))
	}
	if task != "" && len(names) > 0 && !slices.Contains(names, task) {
		slices.Sort(names)
		return cluster.ID{}, cluster.Errorf(cluster.CodeNotFound, "find task %q of job %q: not found; available tasks: %s", task, key.ID, strings.Join(slices.Compact(names), ", "))
	}
	best := slices.MaxFunc(list, func(a, b api.AllocListStub) int {
		return cmp.Or(cmp.Compare(rank(a), rank(b)), cmp.Compare(a.CreateIndex, b.CreateIndex))
	})
	return best.ID, nil
}
