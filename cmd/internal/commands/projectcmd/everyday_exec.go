// This file implements `cluster exec`.

package projectcmd

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/project/target"
	"github.com/cluster/cluster/cmd/internal/taskexec"
	"github.com/cluster/cluster/internal/lists"
	"github.com/cluster/cluster/internal/rollout"
	"github.com/cluster/cluster/server/api"
)

func everydayExec(app *cli.App, spec cli.Spec) *cli.Command {
	inAllocation := spec.RunWithClient
	spec.Name, spec.Short, spec.Args = "exec", "run a command in a container", "NAME "+cli.TrailingCommandArgs
	spec.Long = "For a service, the first running container is used. The exit status is that of the command. In a\n" +
		"terminal, type ~. at the start of a line to disconnect.\n\n" + target.NameHelp + "\nAn ID as for `cluster alloc exec` takes precedence."
	spec.Example = "cluster exec shop/web sh\ncluster exec -u postgres shop/db pg_dump shop >shop.sql\ncluster exec -p staging web-2 ls -l"
	spec.Flags = append(spec.Flags, target.ProjectFlag())
	spec.RunWithClient = func(c *cli.Context, client *api.Client) error {
		if c.Bool("job") {
			return inAllocation(c, client)
		}
		t, err := resolveUnlessAlloc(c, client)
		if err != nil {
			return err
		}
		if t == nil {
			return inAllocation(c, client)
		}
		alloc, task, err := newSelection(c, client, t).runningContainer()
		if err != nil {
			return err
		}
		return taskexec.Interactive(c, client, api.Exec{Alloc: alloc, Task: task, User: c.String("user"), Command: c.Args().Tail()}, t.Query())
	}
	return app.NewCommand(spec)
}

// runningContainer returns the first running container of the only selected service.
func (s *selection) runningContainer() (alloc cluster.ID, task string, _ error) {
	service, err := s.OnlyService()
	if err != nil {
		return alloc, "", err
	}
	allocs, _, err := s.client.JobAllocations(s.Ctx(), service.Job.ID, false, s.query())
	if err != nil {
		return alloc, "", err
	}
	allocs = slices.DeleteFunc(rollout.Latest(service.Job, allocs), func(a api.AllocListStub) bool { return !s.Selects(a) })
	if len(allocs) == 0 && s.Container != "" {
		return alloc, "", s.ErrNoContainer(s.Context)
	}
	lists.SortStable(allocs, func(a, b api.AllocListStub) int { return cmp.Compare(a.DesiredStatus, b.DesiredStatus) }) // those that are stopping last
	named := cmp.Or(s.String("task"), service.Task)
	for _, a := range allocs {
		g := service.Job.Group(a.TaskGroup)
		if g == nil || named != "" && g.Task(named) == nil {
			continue
		}
		if task = cmp.Or(named, mainTask(g)); a.ClientStatus == cluster.ClientRunning && a.TaskStates[task].State == cluster.TaskRunning {
			return a.ID, task, nil
		}
	}
	if names := engineServices(target.Service{Job: service.Job}); named != "" && len(engineServices(target.Service{Job: service.Job, Task: named})) == 0 {
		var choices []string
		for _, one := range names {
			choices = append(choices, one.Name)
		}
		return alloc, "", fmt.Errorf("read flag -task %q: %s has only %s", cli.TruncateInput(named), service.Name, strings.Join(choices, ", "))
	}
	return alloc, "", cluster.Errorf(cluster.CodeNotFound, "%s has no running container: see `%s`", s.Name, s.commandFor("why", service.Name))
}

// mainTask returns the first task that is neither a hook nor a sidecar, as kubectl does.
func mainTask(g *cluster.TaskGroup) string {
	return g.Tasks[max(0, slices.IndexFunc(g.Tasks, func(t cluster.Task) bool { return t.Lifecycle == nil }))].Name
}
