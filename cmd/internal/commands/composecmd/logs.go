// This file implements `cluster compose logs`.

package composecmd

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/output/tasklog"
	"github.com/cluster/cluster/cmd/internal/output/termfmt"
	"github.com/cluster/cluster/internal/project"
	"github.com/cluster/cluster/internal/project/deploy"
	"github.com/cluster/cluster/internal/rollout"
	"github.com/cluster/cluster/server/api"
)

func composeLogs(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "logs", Short: "print the output of a project's containers", Args: "[SERVICE…]", MaxArgs: -1,
		Long: "With --follow, lines from all nodes are merged in time order, and new containers and services are included.\n" +
			"With --since, --until, --grep or --timestamps, all lines are printed in time order.\n" + tasklog.SearchHelp,
		Example: "cluster compose logs -f\ncluster compose logs --tail 100 web db\ncluster compose logs -t --since 10m\ncluster compose logs --since 24h --grep timeout",
		Flags: composeFlags(append([]cli.Flag{
			&cli.BoolFlag{Name: "follow", Aliases: []string{"f"}, Usage: "follow the logs"},
			&cli.StringFlag{Name: "tail", Aliases: []string{"n"}, Usage: "start with the last `N` lines of each log (default: all)"},
			&cli.BoolFlag{Name: "no-log-prefix", Usage: "do not prefix lines with the container's name"},
			indexFlag("all"),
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
	index := c.Int("index")
	if index != 0 && c.NArg() != 1 {
		return errors.New("read flag --index: it selects a replica of one service: name exactly one")
	}
	p, err := findProject(c, false)
	if err != nil {
		return err
	}
	services, err := p.deployedServices(c.Args().Slice(), false)
	if err == nil && len(services) == 0 {
		err = p.errNotDeployed()
	}
	if slices.ContainsFunc(services, func(s deploy.Service) bool { return s.Job.IsPeriodic() }) {
		if index != 0 {
			return errors.New("read flag --index: each run of a scheduled service has new containers: select runs with --since and --until")
		}
		times = times.Searching() // its runs are garbage collected within hours, and only the archives keep their logs
	}
	if times.Searches() && (err == nil && index == 0 || cluster.CodeOf(err) == cluster.CodeNotFound) {
		return p.searchLogs(*times, services, tail, err)
	}
	if cluster.CodeOf(err) == cluster.CodeNotFound {
		return fmt.Errorf("%w; `--since 24h` searches the logs of removed containers", err)
	}
	if err != nil {
		return err
	}
	if index != 0 {
		allocs, err := p.engine.Replicas(c.Ctx(), services[0])
		if err != nil {
			return err
		}
		if !slices.ContainsFunc(allocs, func(a api.AllocListStub) bool { return rollout.Number(a) == index }) {
			return cluster.Errorf(cluster.CodeNotFound, "service %q has no replica %d: see `cluster compose ps -a`", services[0].Name, index)
		}
	}
	jobs := tasklog.JobSet{Jobs: p.logStreamers(services, tail), Running: p.runningLogs()}
	if times != nil {
		return tasklog.PrintTimedJobs(c, *times, jobs, c.Bool("follow"))
	}
	if c.Bool("follow") {
		return jobs.Follow(c.Ctx())
	}
	for _, l := range jobs.Jobs {
		if err := l.Print(c.Ctx()); err != nil && cluster.CodeOf(err) != cluster.CodeNotFound {
			return err
		}
	}
	return nil
}

// searchLogs also finds the services that were removed. notDeployed is the result if those have no logs.
func (p *composeProject) searchLogs(times tasklog.Range, services []deploy.Service, tail int, notDeployed error) error {
	byName := func(name string) deploy.Service {
		return deploy.Service{Name: name, Job: &cluster.Job{Namespace: p.namespace, ID: project.JobID(p.name, name)}}
	}
	jobs := tasklog.JobSet{Running: p.runningLogs(), NoLogs: notDeployed}
	if p.NArg() == 0 {
		jobs.Project = p.name
		jobs.Former = func(job string) *tasklog.JobStreamer {
			return p.logStreamers(append(slices.Clip(services), byName(project.ServiceName(p.name, job))), tail)[len(services)]
		}
	} else if notDeployed != nil {
		services = nil
		for _, name := range p.Args().Slice() {
			services = append(services, byName(name))
		}
	}
	jobs.Jobs = p.logStreamers(services, tail)
	return tasklog.PrintTimedJobs(p.Context, times, jobs, p.Bool("follow"))
}

// runningLogs returns a tasklog.JobSet.Running for the services that the arguments select. It reads
// their jobs only when the project's running jobs have changed.
func (p *composeProject) runningLogs() func(context.Context) []*tasklog.JobStreamer {
	active := p.engine.WatchActiveJobs()
	var ids []string
	var streamers []*tasklog.JobStreamer
	return func(ctx context.Context) []*tasklog.JobStreamer {
		if p.engine.LoadJobs(ctx) != nil { // the streamers report a lost connection
			return nil
		}
		if running := active(); !slices.Equal(running, ids) {
			services, err := p.engine.Services(ctx, nil, true)
			if err != nil {
				return nil
			}
			ids, streamers = running, p.logStreamers(slices.DeleteFunc(services, func(s deploy.Service) bool {
				return !slices.Contains(running, s.Job.ID) || p.NArg() > 0 && !slices.Contains(p.Args().Slice(), s.Name)
			}), -1)
		}
		return streamers
	}
}

// logStreamers returns a streamer for each service. It applies --no-log-prefix and --index, if the
// command has them.
func (p *composeProject) logStreamers(services []deploy.Service, tail int) (streamers []*tasklog.JobStreamer) {
	width, index := 0, p.Int("index")
	for _, s := range services {
		width = max(width, len(s.Name)+len("-1"))
	}
	for i, s := range services {
		l := &tasklog.JobStreamer{Client: p.client, Key: s.Job.Key(), Task: s.Name, Tail: tail, Out: p.Out, Notes: p.App.Stderr,
			Streams: []tasklog.Stream{{Name: "stdout", To: p.App.Stdout}, {Name: "stderr", To: p.App.Stderr}}}
		l.Selects = func(a api.AllocListStub) bool { return index == 0 || rollout.Number(a) == index }
		l.Prefix = func(a api.AllocListStub) string {
			if p.Bool("no-log-prefix") {
				return ""
			}
			label := fmt.Sprintf("%s-%d", s.Name, rollout.Number(a))
			if a.ContainerName != "" && s.Job.IsSystem() {
				label = strings.TrimPrefix(a.Container(s.Name), p.name+"/") // Docker omits the project
			}
			return p.Out.Paint(tasklog.LabelColors[i%len(tasklog.LabelColors)], termfmt.Pad(label, width)) + " | "
		}
		streamers = append(streamers, l)
	}
	return streamers
}
