// This file implements `cluster logs`.

package projectcmd

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/output/tasklog"
	"github.com/cluster/cluster/cmd/internal/project/target"
	"github.com/cluster/cluster/server/api"
)

func everydayLogs(app *cli.App, spec cli.Spec) *cli.Command {
	ofAllocation := spec.RunWithClient
	spec.Name, spec.Short, spec.Args, spec.MaxArgs = "logs", "print the output of containers, also of earlier ones", "[NAME…]", -1
	spec.Long = "Lines are printed in time order.\n" + tasklog.SearchHelp + "\n\n" + target.NameHelp + "\n" +
		"An ID as for `cluster alloc logs` takes precedence; -c and -job apply only to that."
	spec.Example = "cluster logs -f\ncluster logs -tail 100 shop/web-2\ncluster logs -since 24h -grep '(?i)error' shop\ncluster logs -p staging web db"
	cli.FindFlag(spec.Flags, "f").(*cli.BoolFlag).Aliases = []string{"follow"}
	if timestamps, ok := cli.FindFlag(spec.Flags, "timestamps").(*cli.BoolFlag); ok {
		timestamps.Aliases = []string{"t"}
	}
	spec.Flags = append(spec.Flags, tasklog.AllocFlag(), target.ProjectFlag())
	spec.RunWithClient = func(c *cli.Context, client *api.Client) error {
		var t *target.Target
		var err error
		if c.IsSet("alloc") {
			t, err = target.ResolveArgument(c, client)
		} else if !c.IsSet("job") {
			t, err = resolveUnlessAlloc(c, client)
		}
		switch {
		case t != nil || err != nil:
			return printNamedLogs(c, client, t, err)
		case c.NArg() > 2:
			return fmt.Errorf("too many arguments for `cluster logs`, starting at %q: an ID takes only a task", cli.TruncateInput(c.Args().Get(2)))
		}
		return ofAllocation(c, client)
	}
	return app.NewCommand(spec)
}

func logRequestFromFlags(c *cli.Context) (r logRequest, err error) {
	if c.IsSet("c") {
		return r, errors.New("read flag -c: it applies only to an ID: use -tail N")
	}
	if r.times, err = tasklog.RangeFromFlags(c); err != nil {
		return r, err
	}
	if r.alloc, err = tasklog.AllocFromFlag(c); err != nil {
		return r, err
	}
	r.follow, r.streams, r.task = c.Bool("f"), bothStreams(c), c.String("task")
	if c.Bool("stdout") != c.Bool("stderr") {
		r.streams = slices.DeleteFunc(r.streams, func(s tasklog.Stream) bool { return !c.Bool(s.Name) })
	}
	r.tail, _, err = tasklog.StartFromFlags(c)
	return r, err
}

// printNamedLogs continues with the result for the first argument.
func printNamedLogs(c *cli.Context, client *api.Client, t *target.Target, unresolved error) error {
	r, err := logRequestFromFlags(c)
	if err != nil {
		return err
	}
	if unresolved != nil {
		return printRemovedLogs(c, client, r, unresolved)
	}
	selected := []*target.Target{t}
	if c.NArg() > 1 && t.Project != "" {
		if t.IsProject() {
			selected = nil // as in `project logs`, its services follow
		}
		for _, name := range c.Args().Tail() {
			other, err := target.InProject(c, client, t.Namespace, t.Project, name)
			if err != nil {
				return err
			}
			selected = append(selected, other)
		}
	}
	task := r.task
	if c.NArg() > 1 && t.Project == "" { // as in `job logs`
		task = strings.Join(c.Args().Tail(), " ")
	}
	for _, one := range selected {
		for _, service := range one.Services {
			service.Task = cmp.Or(task, service.Task)
			if len(engineServices(service)) > 0 && !slices.ContainsFunc(r.services, func(s target.Service) bool { return s.Name == service.Name && s.Task == service.Task }) {
				r.services = append(r.services, service)
			}
		}
	}
	if len(r.services) == 0 && task != "" {
		return cluster.Errorf(cluster.CodeNotFound, "%s has no task %q", t.Name, cli.TruncateInput(task))
	}
	s := newSelection(c, client, t)
	if len(selected) == 1 && selected[0].IsProject() && task == "" {
		if r.project = t.EngineName; len(r.services) == 0 {
			return s.printLogsOf(nil, r)
		}
	}
	for _, one := range selected {
		if one.Container == "" || r.times.Searches() || one.Services[0].Job.IsTemplate() {
			continue
		}
		allocs, _, err := client.JobAllocations(c.Ctx(), one.Services[0].Job.ID, false, one.Query())
		if err == nil && !slices.ContainsFunc(allocs, one.Selects) {
			return fmt.Errorf("%w; %s", one.ErrNoContainer(c), searchHint)
		}
	}
	if slices.ContainsFunc(selected, func(one *target.Target) bool { return one.Container != "" }) {
		r.selects = func(a api.AllocListStub) bool {
			return slices.ContainsFunc(selected, func(one *target.Target) bool { a.Namespace = one.Namespace; return one.Includes(a, "") })
		}
	}
	return s.streamLogs(r)
}

// printRemovedLogs searches the logs for a project, a service or a job that no longer exists.
func printRemovedLogs(c *cli.Context, client *api.Client, r logRequest, unresolved error) error {
	missing, found := errors.AsType[*target.MissingError](unresolved)
	switch {
	case !found:
		return unresolved
	case !r.times.Searches():
		return fmt.Errorf("%w; %s", unresolved, searchHint)
	}
	s := &session{Context: c, client: client, name: missing.Project, namespace: missing.Namespace}
	names := slices.DeleteFunc(append([]string{missing.Service}, c.Args().Tail()...), func(name string) bool { return name == "" })
	err := s.printLogsOf(names, r)
	if cluster.CodeOf(err) != cluster.CodeNotFound {
		return err
	}
	if key, err := tasklog.FindJob(c, client, missing.Project, r.times); err == nil && key.ID == missing.Project && len(names) == 0 {
		r.services = []target.Service{{Job: &cluster.Job{ID: key.ID}, Task: r.task}}
		return s.streamLogs(r)
	}
	return unresolved
}
