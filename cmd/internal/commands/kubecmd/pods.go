// This file implements `cluster kube logs` and `exec`.

package kubecmd

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/output/tasklog"
	"github.com/cluster/cluster/cmd/internal/taskexec"
	"github.com/cluster/cluster/internal/project/kube"
	"github.com/cluster/cluster/internal/project/kube/kubedeploy"
	"github.com/cluster/cluster/internal/rollout"
	"github.com/cluster/cluster/server/api"
)

func containerFlag() cli.Flag {
	return &cli.StringFlag{Name: "container", Aliases: []string{"c"}, Usage: "use the container `NAME` (default: the first)"}
}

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

// findPods returns the pods that a target and --selector name, with their workloads. It returns at least one.
func (s *session) findPods(target string) (found []*kubedeploy.Workload, _ error) {
	namespace, err := s.namespace()
	if err != nil {
		return nil, err
	}
	selector, err := s.selector()
	if err != nil {
		return nil, err
	}
	ref, known := kube.Ref{Kind: kube.Pod, Name: target}, true
	if strings.Contains(target, "/") {
		ref, known = kube.ParseRef(target)
	}
	if !known || !ref.Kind.IsWorkload() && ref.Kind != kube.Service || target == "" && len(selector) == 0 {
		return nil, errors.New("select pods: give the name of a pod, a workload such as deploy/web, or a Service")
	}
	workloads, err := kubedeploy.ReadWorkloads(s.Ctx(), s.deployer.Client, namespace)
	if err != nil {
		return nil, err
	}
	exists := false
	for _, w := range workloads {
		g := &w.Job.TaskGroups[0]
		whole := target == "" || w.Ref == ref || ref.Kind == kube.Service && slices.ContainsFunc(g.Aliases, func(a cluster.Alias) bool { return a.Name == ref.Name && a.Target == "" })
		w.Pods = slices.DeleteFunc(w.Pods, func(p kubedeploy.Pod) bool {
			return !whole && ref != kube.Ref{Kind: kube.Pod, Name: p.Name} || !selector.Matches(g.Labels)
		})
		if exists = exists || whole; len(w.Pods) > 0 {
			found = append(found, w)
		}
	}
	switch {
	case len(found) > 0:
		return found, nil
	case exists || target == "":
		return nil, cluster.Errorf(cluster.CodeNotFound, "found no pods: see `cluster kube get -n %s`; `cluster job logs -since 24h JOB` has the logs of earlier ones", namespace)
	}
	return nil, errNotFound(ref, namespace)
}

// container returns the task that --container selects.
func (s *session) container(g *cluster.TaskGroup) (string, error) {
	name := s.String("container")
	if name == "" {
		return g.Tasks[0].Name, nil
	}
	if g.Task(name) != nil {
		return name, nil
	}
	var names []string
	for i := range g.Tasks {
		names = append(names, g.Tasks[i].Name)
	}
	return "", cluster.Errorf(cluster.CodeNotFound, "the pod has no container %q: use one of %s", cli.TruncateInput(name), strings.Join(names, ", "))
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
	workloads, err := s.findPods(c.Args().First())
	if err != nil {
		return err
	}
	var jobs tasklog.JobSet
	for _, w := range workloads {
		streamers, err := s.logStreamers(w, len(workloads) > 1)
		if err != nil {
			return err
		}
		jobs.Jobs = append(jobs.Jobs, streamers...)
	}
	if times != nil {
		return tasklog.PrintTimedJobs(c, *times, jobs, c.Bool("follow"))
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

// logStreamers returns one for each container of the workload's selected pods. For a CronJob, those are the
// pods of its last launch, or in a search of all launches.
func (s *session) logStreamers(w *kubedeploy.Workload, hasOthers bool) (streamers []*tasklog.JobStreamer, _ error) {
	last := w.Pods[len(w.Pods)-1]
	selected, err := s.container(last.Group)
	if err != nil {
		return nil, err
	}
	all := s.Bool("all-containers")
	prefixed := s.Bool("prefix") || hasOthers || all && len(last.Group.Tasks) > 1 || len(w.Pods) > 1 && w.Kind != kube.CronJob
	onePod := strings.TrimPrefix(s.Args().First(), "pod/") == last.Name
	parent := ""
	if w.Kind == kube.CronJob && !onePod {
		parent = w.Job.ID
	}
	for i := range last.Group.Tasks {
		task := last.Group.Tasks[i].Name
		if task != selected && !all {
			continue
		}
		podName := func(a api.AllocListStub) string { return kube.PodName(w.Ref, rollout.Number(a)-1, a.ID) }
		streamers = append(streamers, &tasklog.JobStreamer{Client: s.deployer.Client, Key: cluster.JobKey{Namespace: w.Job.Namespace, ID: last.Alloc.JobID},
			Parent: parent, Task: task, Tail: s.Int("tail"), Out: s.Out, Notes: s.App.Stderr,
			Streams: []tasklog.Stream{{Name: "stdout", To: s.App.Stdout}, {Name: "stderr", To: s.App.Stdout}},
			Selects: func(a api.AllocListStub) bool { return !onePod || podName(a) == last.Name },
			Prefix: func(a api.AllocListStub) string {
				if !prefixed {
					return ""
				}
				return fmt.Sprintf("[pod/%s/%s] ", podName(a), task)
			}})
	}
	return streamers, nil
}

func kubeExec(app *cli.App) *cli.Command {
	return newCommand(app, cli.Spec{
		Name: "exec", Short: "run a command in a container", Args: "POD|KIND/NAME " + cli.TrailingCommandArgs, MinArgs: 2, MaxArgs: -1,
		Long:    "For a workload or a Service, it uses a pod that is ready if there is one. The exit status is that of the command.",
		Example: "cluster kube exec -it deploy/web -- sh\ncluster kube exec -i db-0 -c postgres -- psql <dump.sql",
		Flags: []cli.Flag{containerFlag(),
			&cli.BoolFlag{Name: "stdin", Aliases: []string{"i"}, Usage: "pass standard input to the command"},
			&cli.BoolFlag{Name: "tty", Aliases: []string{"t"}, Usage: "allocate a pseudo-terminal, if standard input is a terminal"}},
		Run: execInPod,
	})
}

func execInPod(c *cli.Context) error {
	s, err := connect(c)
	if err != nil {
		return err
	}
	workloads, err := s.findPods(c.Args().First())
	if err != nil {
		return err
	}
	pods := slices.DeleteFunc(workloads[0].Pods, func(p kubedeploy.Pod) bool { return p.Alloc.ClientStatus.Terminal() })
	if len(pods) == 0 {
		return cluster.Errorf(cluster.CodeRejected, "%s has no running pod: see `cluster kube logs %[1]s`", workloads[0].Ref)
	}
	pod := pods[max(slices.IndexFunc(pods, func(p kubedeploy.Pod) bool { return p.IsReady() }), 0)]
	task, err := s.container(pod.Group)
	if err != nil {
		return err
	}
	return taskexec.Attached(c, s.deployer.Client, api.Exec{Alloc: pod.Alloc.ID, Task: task, Command: c.Args().Tail()},
		api.Query{Namespace: pod.Alloc.Namespace}, taskexec.Streams{Stdin: c.Bool("stdin"), AutoTerminal: c.Bool("tty")})
}
