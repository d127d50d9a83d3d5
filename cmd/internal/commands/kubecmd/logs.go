// This file implements `cluster kube logs`.

package kubecmd

import (
	"fmt"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/output/tasklog"
	"github.com/cluster/cluster/internal/project/kube"
	"github.com/cluster/cluster/internal/project/kube/kubedeploy"
	"github.com/cluster/cluster/internal/rollout"
	"github.com/cluster/cluster/server/api"
)

func kubeLogs(app *cli.App) *cli.Command {
	return newCommand(app, cli.Spec{
		Name: "logs", Short: "print the output of a pod, or of all pods of a workload", Args: "[POD | KIND/NAME]", MaxArgs: 1,
		Long:    "The log of a container includes its earlier runs. With several pods or containers, each line starts\nwith their names.\n" + tasklog.SearchHelp,
		Example: "cluster kube logs -f deploy/web\ncluster kube logs db-0 -c init --tail 20\ncluster kube logs -l app=web --since 10m",
		Flags: append([]cli.Flag{containerFlag(), selectorFlag(),
			&cli.BoolFlag{Name: "follow", Aliases: []string{"f"}, Usage: "follow the logs"},
			&cli.IntFlag{Name: "tail", Value: -1, Usage: "start with the last `N` lines of each log; -1 means all"},
			&cli.BoolFlag{Name: "all-containers", Usage: "include all containers and init containers"},
			&cli.BoolFlag{Name: "prefix", Usage: "start each line with the pod and the container, also if there is only one"},
			&cli.BoolFlag{Name: "previous", Aliases: []string{"p"}, Hidden: true, Usage: "no effect: the log includes earlier runs"},
		}, tasklog.TimeFlags()...),
		Run: printLogs,
	})
}

func printLogs(c *cli.Context) error {
	times, err := tasklog.RangeFromFlags(c)
	if err != nil {
		return err
	}
	s, err := connect(c)
	if err != nil {
		return err
	}
	found, err := s.findPods()
	if err != nil {
		return err
	}
	jobs, workloads := tasklog.JobSet{NoLogs: found.noPods}, found.workloads
	if times.Searches() {
		workloads = append(workloads, found.podless...)
	} else if found.noPods != nil {
		return fmt.Errorf("%w; `--since 24h` searches the logs of deleted pods", found.noPods)
	}
	for _, w := range workloads {
		streamers, err := s.logStreamers(w, found.target, len(workloads) > 1)
		if err != nil {
			return err
		}
		jobs.Jobs = append(jobs.Jobs, streamers...)
	}
	if len(workloads) == 0 && found.target.Name != "" && found.target.Kind.IsWorkload() {
		jobs.Jobs = s.deletedWorkloadLogs(found.namespace, found.target)
	}
	if times != nil {
		return tasklog.PrintTimedJobs(c, *times, jobs, c.Bool("follow") && len(workloads) > 0)
	}
	if c.Bool("follow") {
		return tasklog.Follow(c.Ctx(), jobs.Jobs...)
	}
	for _, l := range jobs.Jobs {
		if err := l.Print(c.Ctx()); err != nil {
			return err
		}
	}
	return nil
}

func (s *session) logStreamer(job cluster.JobKey, task string) *tasklog.JobStreamer {
	return &tasklog.JobStreamer{Client: s.deployer.Client, Key: job, Task: task, Tail: s.Int("tail"), Out: s.Out, Notes: s.App.Stderr,
		Streams: []tasklog.Stream{{Name: "stdout", To: s.App.Stdout}, {Name: "stderr", To: s.App.Stdout}}}
}

// logStreamers returns one for each container of the workload's selected pods. For a CronJob, those are the
// pods of its last launch, or in a search of all launches.
func (s *session) logStreamers(w *kubedeploy.Workload, target kube.Ref, hasOthers bool) (streamers []*tasklog.JobStreamer, _ error) {
	job, group := w.Job.Key(), &w.Job.TaskGroups[0]
	if n := len(w.Pods); n > 0 {
		job.ID, group = w.Pods[n-1].Alloc.JobID, w.Pods[n-1].Group
	}
	selected, err := s.container(group)
	if err != nil {
		return nil, err
	}
	all := s.Bool("all-containers")
	prefixed := s.Bool("prefix") || hasOthers || all && len(group.Tasks) > 1 || len(w.Pods) > 1 && w.Kind != kube.CronJob
	onePod := target.Kind == kube.Pod && target.Name != "" && target != w.Ref
	podName := func(a api.AllocListStub) string { return kube.PodName(w.Ref, rollout.Number(a)-1, a.ID) }
	for i := range group.Tasks {
		task := group.Tasks[i].Name
		if task != selected && !all {
			continue
		}
		l := s.logStreamer(job, task)
		if w.Kind == kube.CronJob && !onePod {
			l.Parent = w.Job.ID
		}
		l.Selects = func(a api.AllocListStub) bool { return !onePod || podName(a) == target.Name }
		l.Prefix = func(a api.AllocListStub) string {
			if !prefixed {
				return ""
			}
			return fmt.Sprintf("[pod/%s/%s] ", podName(a), task)
		}
		streamers = append(streamers, l)
	}
	return streamers, nil
}

// deletedWorkloadLogs returns streamers for the job IDs that a workload may have had, except those that
// other jobs have now. The order of its containers is unknown, so the default is all of them.
func (s *session) deletedWorkloadLogs(namespace string, workload kube.Ref) (streamers []*tasklog.JobStreamer) {
	for _, id := range []string{kube.JobID(workload, 0), kube.JobID(workload, 1)} {
		if _, _, err := s.deployer.Client.Job(s.Ctx(), id, api.Query{Namespace: namespace}); err != nil {
			streamers = append(streamers, s.logStreamer(cluster.JobKey{Namespace: namespace, ID: id}, s.String("container")))
		}
	}
	return streamers
}
