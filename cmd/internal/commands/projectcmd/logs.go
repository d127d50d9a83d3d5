// This file implements `cluster project logs`, whose code `cluster logs` shares.

package projectcmd

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/output/tasklog"
	"github.com/cluster/cluster/cmd/internal/project/target"
	"github.com/cluster/cluster/internal/project"
	"github.com/cluster/cluster/internal/project/kube"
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

// logRequest is what a logs command prints.
type logRequest struct {
	times   *tasklog.Range // may be nil
	tail    int            // negative means all
	follow  bool
	alloc   cluster.ID // zero means all
	task    string     // "" means all
	streams []tasklog.Stream
	// services are those that are printed. With project, which is the name in the logs, a search also
	// includes the services that were removed.
	services []target.Service
	project  string
	selects  func(api.AllocListStub) bool // may be nil
}

func bothStreams(c *cli.Context) []tasklog.Stream {
	return []tasklog.Stream{{Name: "stdout", To: c.App.Stdout}, {Name: "stderr", To: c.App.Stderr}}
}

func printLogs(s *session) (err error) {
	r := logRequest{tail: -1, follow: s.Bool("follow"), streams: bothStreams(s.Context)}
	if r.times, err = tasklog.RangeFromFlags(s.Context); err != nil {
		return err
	}
	cli.ApplyFlag(s.Context, "tail", &r.tail, int(s.Uint("tail")))
	return s.printLogsOf(s.Args().Tail(), r)
}

// printLogsOf prints the logs of the named services, or of all. A search also finds those that were removed.
func (s *session) printLogsOf(names []string, r logRequest) error {
	services, nameInLogs, err := s.findServices(names, r.times.Searches())
	if cluster.CodeOf(err) == cluster.CodeNotFound && !r.times.Searches() {
		return fmt.Errorf("%w; %s", err, searchHint)
	}
	if err != nil {
		return err
	}
	for _, v := range services {
		if v.Drift == api.DriftRemoved && !r.times.Searches() || len(names) > 0 && !slices.Contains(names, v.Name) {
			continue
		}
		job, _, err := s.client.Job(s.Ctx(), v.JobID, s.query())
		if err != nil {
			job = &cluster.Job{ID: v.JobID}
		}
		nameInLogs = cmp.Or(nameInLogs, job.Meta[project.MetaProject]) // manifests have another
		r.services = append(r.services, target.Service{Name: s.name + "/" + v.Name, Job: job, Task: r.task})
	}
	if len(names) == 0 {
		r.project = cmp.Or(nameInLogs, s.name)
	}
	return s.streamLogs(r)
}

const searchHint = "`-since 24h` searches the logs of removed services"

func (s *session) streamLogs(r logRequest) error {
	if len(r.services) == 0 {
		return fmt.Errorf("project %q has no jobs: see `%s`", s.name, s.command("status"))
	}
	width := 0
	for _, v := range r.services {
		if width = max(width, len(v.Name)+len("-1")); v.Job.IsTemplate() {
			r.times = r.times.Searching() // only its launches have logs
		}
	}
	streamer := func(job, task string, color int) *tasklog.JobStreamer {
		return &tasklog.JobStreamer{Client: s.client, Key: cluster.JobKey{Namespace: s.namespace, ID: job}, Task: task, Alloc: r.alloc, Tail: r.tail, Selects: r.selects,
			SkipsUnreachable: true, LabelWidth: width, FirstColor: color, Out: s.Out, Notes: s.App.Stderr, Streams: r.streams}
	}
	var jobs tasklog.JobSet
	for i, v := range r.services {
		jobs.Jobs = append(jobs.Jobs, streamer(v.Job.ID, v.Task, i))
	}
	if r.project != "" && r.times.Searches() {
		jobs.Project = r.project
		jobs.Former = func(job string) *tasklog.JobStreamer { return streamer(job, r.task, len(r.services)) }
	}
	started, followed := s.App.Now().UnixNano(), map[string]bool{}
	jobs.Running = func(ctx context.Context) (launches []*tasklog.JobStreamer) {
		for i, v := range r.services {
			if !v.Job.IsTemplate() {
				continue
			}
			listed, _, _ := s.client.Jobs(ctx, api.Query{Namespace: s.namespace, Prefix: v.Job.ID + "/"}) // the next call tries again
			for _, launch := range listed {
				if launch.ParentID == v.Job.ID && !followed[launch.ID] && (launch.Status != cluster.JobStatusDead || launch.SubmitTime > started) {
					followed[launch.ID] = true
					launches = append(launches, streamer(launch.ID, v.Task, i))
				}
			}
		}
		return launches
	}
	return tasklog.PrintTimedJobs(s.Context, *cmp.Or(r.times, tasklog.AllTimes()), jobs, r.follow)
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
