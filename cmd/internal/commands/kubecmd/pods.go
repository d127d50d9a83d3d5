// This file selects pods and containers, and implements `cluster kube exec`.

package kubecmd

import (
	"cmp"
	"errors"
	"slices"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/taskexec"
	"github.com/cluster/cluster/internal/project/kube"
	"github.com/cluster/cluster/internal/project/kube/kubedeploy"
	"github.com/cluster/cluster/server/api"
)

func containerFlag() cli.Flag {
	return &cli.StringFlag{Name: "container", Aliases: []string{"c"}, Usage: "use the container `NAME` (default: the first)"}
}

// target returns the pod, workload or Service that the first argument names. Without one, the name is "".
func (s *session) target() (kube.Ref, error) {
	text := s.Args().First()
	ref, known := kube.Ref{Kind: kube.Pod, Name: text}, true
	if strings.Contains(text, "/") {
		ref, known = kube.ParseRef(text)
	}
	selector, err := s.selector()
	if err == nil && (!known || !ref.Kind.IsWorkload() && ref.Kind != kube.Service || text == "" && len(selector) == 0) {
		err = errors.New("select pods: give the name of a pod, a workload such as deploy/web, or a Service")
	}
	return ref, err
}

// podSelection is what a target and --selector name.
type podSelection struct {
	target    kube.Ref
	namespace string
	workloads []*kubedeploy.Workload // with only the selected pods
	// podless has the workloads whose selected pods are gone, or may have existed.
	podless []*kubedeploy.Workload
	noPods  error // set if workloads is empty
}

func (s *session) findPods() (found podSelection, err error) {
	if found.namespace, err = s.namespace(); err != nil {
		return found, err
	}
	if found.target, err = s.target(); err != nil {
		return found, err
	}
	workloads, err := kubedeploy.ReadWorkloads(s.Ctx(), s.deployer.Client, found.namespace)
	if err != nil {
		return found, err
	}
	selector, _ := s.selector() // target has checked it
	ref, exists := found.target, found.target.Name == ""
	for _, w := range workloads {
		g := &w.Job.TaskGroups[0]
		whole := ref.Name == "" || w.Ref == ref || ref.Kind == kube.Service && slices.ContainsFunc(g.Aliases, func(a cluster.Alias) bool { return a.Name == ref.Name && a.Target == "" })
		w.Pods = slices.DeleteFunc(w.Pods, func(p kubedeploy.Pod) bool { return !whole && ref != kube.Ref{Kind: kube.Pod, Name: p.Name} })
		switch exists = exists || whole; {
		case !selector.Matches(g.Labels):
		case len(w.Pods) > 0:
			found.workloads = append(found.workloads, w)
		case whole || ref.Kind == kube.Pod && kube.MayOwnPod(w.Ref, ref.Name):
			found.podless = append(found.podless, w)
		}
	}
	switch {
	case len(found.workloads) > 0:
	case exists:
		found.noPods = cluster.Errorf(cluster.CodeNotFound, "found no pods: see `cluster kube get -n %s`", found.namespace)
	default:
		found.noPods = errNotFound(ref, found.namespace)
	}
	return found, nil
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
	found, err := s.findPods()
	if err = cmp.Or(err, found.noPods); err != nil {
		return err
	}
	workloads := found.workloads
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
