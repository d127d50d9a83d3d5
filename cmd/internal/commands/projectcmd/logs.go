// This file implements `cluster project logs`.

package projectcmd

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/output/tasklog"
	"github.com/cluster/cluster/cmd/internal/output/termfmt"
	"github.com/cluster/cluster/internal/project"
	"github.com/cluster/cluster/internal/project/kube"
	"github.com/cluster/cluster/internal/rollout"
	"github.com/cluster/cluster/server/api"
)

func logsCommand(app *cli.App) *cli.Command {
	return newCommand(app, cli.Spec{
		Name: "logs", Short: "print the merged output of a project's services", Args: "NAME [SERVICE…]", MinArgs: 1, MaxArgs: -1,
		Long:    "Lines are printed in time order.\n" + tasklog.SearchHelp,
		Example: "cluster project logs -f shop\ncluster project logs -since 10m shop web db",
		Flags: append([]cli.Flag{
			&cli.BoolFlag{Name: "follow", Aliases: []string{"f"}, Usage: "follow the logs"},
			&cli.UintFlag{Name: "tail", Aliases: []string{"n"}, Usage: "start with the last `N` lines of each log (default: all)"},
		}, tasklog.TimeFlags()...),
	}, printLogs)
}

func printLogs(s *session) error {
	times, err := tasklog.RangeFromFlags(s.Context)
	if err != nil {
		return err
	}
	var jobs tasklog.JobSet
	p, err := s.project()
	if cluster.CodeOf(err) == cluster.CodeNotFound {
		p, jobs.NoLogs = new(api.Project), err
	} else if err != nil {
		return err
	}
	tail, names := -1, s.Args().Tail()
	cli.ApplyFlag(s.Context, "tail", &tail, int(s.Uint("tail")))
	width := 0
	for _, v := range p.Services {
		width = max(width, len(v.Name)+len("-1"))
	}
	streamer := func(name, job string, color int) *tasklog.JobStreamer {
		prefix := func(a api.AllocListStub) string {
			label := termfmt.Pad(fmt.Sprintf("%s-%d", termfmt.OneLine(name), rollout.Number(a)), width)
			return s.Out.Paint(tasklog.LabelColors[color%len(tasklog.LabelColors)], label) + " | "
		}
		return &tasklog.JobStreamer{Client: s.client, Key: cluster.JobKey{Namespace: s.namespace, ID: job}, Tail: tail, Prefix: prefix,
			Out: s.Out, Notes: s.App.Stderr, Streams: []tasklog.Stream{{Name: "stdout", To: s.App.Stdout}, {Name: "stderr", To: s.App.Stderr}}}
	}
	isSelected := func(name string) bool { return len(names) == 0 || slices.Contains(names, name) }
	for _, name := range names {
		if jobs.NoLogs == nil && !slices.ContainsFunc(p.Services, func(v api.ProjectService) bool { return v.Name == name }) {
			jobs.NoLogs = cluster.Errorf(cluster.CodeNotFound, "project %q has no service %q: see `%s`", s.name, cli.TruncateInput(name), s.command("status"))
		}
	}
	for i, v := range p.Services {
		if (v.Drift != api.DriftRemoved || times.Searches()) && isSelected(v.Name) {
			jobs.Jobs = append(jobs.Jobs, streamer(v.Name, v.JobID, i))
		}
	}
	if len(jobs.Jobs) == 0 && jobs.NoLogs == nil {
		jobs.NoLogs = fmt.Errorf("project %q has no jobs: see `%s`", s.name, s.command("status"))
	}
	if jobs.NoLogs != nil && !times.Searches() {
		return fmt.Errorf("%w; `-since 24h` searches the logs of removed services", jobs.NoLogs)
	}
	if times.Searches() && (len(names) == 0 || jobs.NoLogs != nil) {
		jobs.Project = s.nameInLogs(p)
		jobs.Former = func(job string) *tasklog.JobStreamer {
			name := project.ServiceName(s.name, job)
			l := streamer(name, job, len(p.Services))
			l.Selects = func(api.AllocListStub) bool { return isSelected(name) }
			return l
		}
	}
	if times == nil {
		times = tasklog.AllTimes()
	}
	return tasklog.PrintTimedJobs(s.Context, *times, jobs, s.Bool("follow"))
}

// nameInLogs returns the project's name in the metadata of its jobs, which differs for manifests.
func (s *session) nameInLogs(p *api.Project) string {
	if len(p.Services) > 0 {
		if job, _, err := s.client.Job(s.Ctx(), p.Services[0].JobID, s.query()); err == nil {
			return cmp.Or(job.Meta[project.MetaProject], s.name)
		}
	}
	if name := kube.EngineName(s.name); tasklog.ProjectHasLogs(s.Context, s.client, s.namespace, name) {
		return name
	}
	return s.name
}
