// This file implements `cluster kube logs`.

package kubecmd

import (
	"fmt"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/output/tasklog"
	"github.com/cluster/cluster/internal/lists"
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
	jobs, workloads, follow := tasklog.JobSet{NoLogs: found.noPods}, found.workloads, c.Bool("follow")
	if times.Searches() {
		if workloads = append(workloads, found.podless...); len(workloads) == 0 {
			workloads, follow = s.deletedWorkloads(found.namespace, found.target), false
		}
	} else if found.noPods != nil {
		return fmt.Errorf("%w; `--since 24h` searches the logs of a deleted pod, or of a deleted workload as KIND/NAME", found.noPods)
	}
	for _, w := range workloads {
		streamers, err := s.logStreamers(w, found.target, len(workloads) > 1)
		if err != nil {
			return err
		}
		jobs.Jobs = append(jobs.Jobs, streamers...)
	}
	if times != nil {
		return tasklog.PrintTimedJobs(c, *times, jobs, follow)
	}
	if follow {
		return tasklog.Follow(c.Ctx(), jobs.Jobs...)
	}
	for _, l := range jobs.Jobs {
		if err := l.Print(c.Ctx()); err != nil {
			return err
		}
	}
	return nil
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
	onePod := target.Kind == kube.Pod && target.Name != "" && w.Kind != kube.Pod
	severalPods := len(w.Pods) > 1 && w.Kind != kube.CronJob || len(w.Pods) == 0 && !onePod && w.Kind != kube.Pod
	prefixed := s.Bool("prefix") || hasOthers || all && len(group.Tasks) > 1 || severalPods
	podName := func(a api.AllocListStub) string { return kube.PodName(w.Ref, rollout.Number(a)-1, a.ID) }
	for i := range group.Tasks {
		task := group.Tasks[i].Name
		if task != selected && !all {
			continue
		}
		l := &tasklog.JobStreamer{Client: s.deployer.Client, Key: job, Task: task, Tail: s.Int("tail"), Out: s.Out, Notes: s.App.Stderr,
			Streams: []tasklog.Stream{{Name: "stdout", To: s.App.Stdout}, {Name: "stderr", To: s.App.Stdout}}}
		if onePod && w.Kind != kube.StatefulSet { // the name ends with the allocation's short ID
			l.AllocPrefix = target.Name[strings.LastIndexByte(target.Name, '-')+1:]
		}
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

// deletedWorkloads returns the workload of a target, as far as its logs describe it, or none.
func (s *session) deletedWorkloads(namespace string, target kube.Ref) []*kubedeploy.Workload {
	if target.Name == "" || !target.Kind.IsWorkload() {
		return nil
	}
	ids := []string{kube.JobID(target, 0), kube.JobID(target, 1)}
	if end := strings.LastIndexByte(target.Name, '-'); target.Kind == kube.Pod && end > 0 {
		ids = append(ids, target.Name[:end])
	}
	var missing []api.LogGap
	for _, id := range ids { // one by one, because the user may not read all
		sources, gaps := tasklog.FindSources(s.Context, s.deployer.Client, namespace, api.LogSearch{Jobs: []string{id}})
		lists.Sort(sources, func(a, b *api.LogSource) int { return a.TaskIndex - b.TaskIndex })
		w := &kubedeploy.Workload{Job: &cluster.Job{Namespace: namespace, ID: id, TaskGroups: make([]cluster.TaskGroup, 1)}}
		for _, source := range sources {
			ref, known := kube.ParseRef(source.KubeObject)
			group := &w.Job.TaskGroups[0]
			if known && (ref == target || target.Kind == kube.Pod && kube.MayOwnPod(ref, target.Name)) && group.Task(source.Task) == nil {
				w.Ref, group.Tasks = ref, append(group.Tasks, cluster.Task{Name: source.Task})
			}
		}
		if w.Name != "" {
			return []*kubedeploy.Workload{w}
		}
		missing = append(missing, gaps...)
	}
	tasklog.WarnOfGaps(s.Context, missing)
	return nil
}
