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
	tail, names := -1, s.Args().Tail()
	cli.ApplyFlag(s.Context, "tail", &tail, int(s.Uint("tail")))
	services, nameInLogs, err := s.findServices(names, times.Searches())
	if cluster.CodeOf(err) == cluster.CodeNotFound && !times.Searches() {
		return fmt.Errorf("%w; `-since 24h` searches the logs of removed services", err)
	}
	if err != nil {
		return err
	}
	width := 0
	for _, v := range services {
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
	var jobs tasklog.JobSet
	for i, v := range services {
		if (v.Drift != api.DriftRemoved || times.Searches()) && (len(names) == 0 || slices.Contains(names, v.Name)) {
			jobs.Jobs = append(jobs.Jobs, streamer(v.Name, v.JobID, i))
		}
	}
	if len(jobs.Jobs) == 0 {
		return fmt.Errorf("project %q has no jobs: see `%s`", s.name, s.command("status"))
	}
	if len(names) == 0 && times.Searches() {
		jobs.Project = cmp.Or(nameInLogs, s.name)
		if job, _, err := s.client.Job(s.Ctx(), services[0].JobID, s.query()); err == nil && nameInLogs == "" { // manifests have another name
			jobs.Project = cmp.Or(job.Meta[project.MetaProject], s.name)
		}
		jobs.Former = func(job string) *tasklog.JobStreamer {
			return streamer(project.ServiceName(s.name, job), job, len(services))
		}
	}
	if times == nil {
		times = tasklog.AllTimes()
	}
	return tasklog.PrintTimedJobs(s.Context, *times, jobs, s.Bool("follow"))
}

// findServices returns the project's services, which include the named ones. If the project lacks
// those, a search adds the services that have logs, and sets the project's name in the logs.
func (s *session) findServices(names []string, searches bool) (services []api.ProjectService, nameInLogs string, err error) {
	p, err := s.project()
	if code := cluster.CodeOf(err); err == nil {
		services = p.Services
	} else if code != cluster.CodeNotFound && code != cluster.CodeForbidden { // logs need only read-logs
		return nil, "", err
	}
	isUnknown := func(name string) bool {
		return !slices.ContainsFunc(services, func(v api.ProjectService) bool { return v.Name == name })
	}
	var missing []api.LogGap
	for _, name := range []string{s.name, kube.EngineName(s.name)} {
		if !searches || len(services) > 0 && !slices.ContainsFunc(names, isUnknown) {
			break
		}
		sources, gaps := tasklog.FindSources(s.Context, s.client, s.namespace, api.LogSearch{Project: name})
		missing = append(missing, gaps...)
		for _, source := range sources {
			if service := project.ServiceName(s.name, source.Service()); isUnknown(service) {
				services, nameInLogs, err = append(services, api.ProjectService{Name: service, JobID: source.Service()}), name, nil
			}
		}
	}
	if i := slices.IndexFunc(names, isUnknown); i >= 0 && err == nil {
		err = cluster.Errorf(cluster.CodeNotFound, "project %q has no service %q: see `%s`", s.name, cli.TruncateInput(names[i]), s.command("status"))
	}
	if err != nil {
		tasklog.WarnOfGaps(s.Context, missing)
	}
	return services, nameInLogs, err
}
