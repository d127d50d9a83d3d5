// This file implements `cluster top`, which shows the resource usage of tasks.

package statuscmd

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"net/url"
	"slices"
	"sync"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/output/display"
	"github.com/cluster/cluster/cmd/internal/output/jobwatch"
	"github.com/cluster/cluster/cmd/internal/output/termfmt"
	"github.com/cluster/cluster/cmd/internal/project/target"
	"github.com/cluster/cluster/internal/lists"
	"github.com/cluster/cluster/internal/timeutil"
	"github.com/cluster/cluster/server/api"
)

const (
	topInitialDelay = time.Second     // between the first two samples; a rate needs two
	topInterval     = 2 * time.Second // between later samples
	topNodeTimeout  = 3 * time.Second
	topConcurrency  = 32 // concurrent requests
)

// taskUsage is the resource usage of one task, as -json prints it.
type taskUsage struct {
	Namespace  string
	JobID      string
	Allocation cluster.ID
	Name       string // of the allocation
	// ContainerName is the task's name in its project, such as shop/web-2, or else Name.
	ContainerName string
	Task          string
	Node          string
	CPU           float64 // percent of a core
	Memory        uint64  // bytes; the following fields are bytes per second
	Read          *float64
	Written       *float64
	Received      *float64
	Sent          *float64
}

// topOrders are the values of -sort. Usage sorts in descending order, names in ascending order.
var topOrders = map[string]func(a, b taskUsage) int{
	"cpu":    func(a, b taskUsage) int { return cmp.Compare(b.CPU, a.CPU) },
	"memory": func(a, b taskUsage) int { return cmp.Compare(b.Memory, a.Memory) },
	"disk":   func(a, b taskUsage) int { return cmp.Compare(sumRates(b.Read, b.Written), sumRates(a.Read, a.Written)) },
	"network": func(a, b taskUsage) int {
		return cmp.Compare(sumRates(b.Received, b.Sent), sumRates(a.Received, a.Sent))
	},
	"name": func(a, b taskUsage) int { return display.CompareAllocNames(a.ContainerName, b.ContainerName) },
}

func sumRates(list ...*float64) (all float64) {
	for _, one := range list {
		if one != nil {
			all += *one
		}
	}
	return all
}

// Top returns `cluster top`.
func Top(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "top", Short: "show the CPU, memory, disk and network usage of containers", Args: "[NAME]", MaxArgs: 1,
		Long: "Covers all nodes. In a terminal, the table refreshes until interrupted; otherwise it is printed\n" +
			"once. CPU is in percent of one core. Tasks on the host network have no network metrics.\n\n" + target.NameHelp,
		Example: "cluster top\ncluster top -sort memory shop\ncluster top -json",
		Flags: []cli.Flag{
			&cli.StringFlag{Name: "sort", Value: "cpu", Usage: "sort by `COLUMN`: cpu, memory, disk, network or name (default: cpu)"},
			&cli.BoolFlag{Name: "once", Usage: "print the table once, even in a terminal"},
			&cli.BoolFlag{Name: "json", Usage: "print the usage once as JSON"},
			target.ProjectFlag(),
		},
		RunWithClient: func(c *cli.Context, client *api.Client) error {
			order, ok := topOrders[c.String("sort")]
			if !ok {
				return fmt.Errorf("read flag -sort %q: expected cpu, memory, disk, network or name", cli.TruncateInput(c.String("sort")))
			}
			w := &usageSampler{client: client, namespace: c.Namespace(""), order: order}
			if c.NArg() == 1 || c.IsSet("project") {
				t, err := target.ResolveAfterJobs(c, client, c.Args().First())
				if err != nil {
					return err
				}
				w.target, w.namespace = t, t.Namespace
			}
			if _, err := w.sample(c.Ctx()); err != nil {
				return err
			}
			show := jobwatch.NewProgressView(c)
			for pause := topInitialDelay; ; pause = topInterval {
				timeutil.Sleep(c.Ctx(), pause)
				used, err := w.sample(c.Ctx())
				switch {
				case c.Ctx().Err() != nil && show.Height > 0:
					return nil // interrupted by the user
				case err != nil && (show.Height == 0 || !cli.IsTransient(err)):
					return err
				case err != nil:
					continue
				case c.Bool("json"):
					return c.Out.JSON(used)
				case !show.Live || c.Bool("once"):
					for _, line := range w.lines(c.Out, used) {
						c.Out.Line("%s", line)
					}
					return nil
				}
				size, ok := show.Size()
				if !ok {
					return nil
				}
				lines := w.lines(c.Out, used)
				if room := max(size.Height-1, 2); len(lines) > room {
					lines = append(lines[:room-1], c.Out.Faint(fmt.Sprintf("… and %d more", len(lines)-room+1)))
				}
				show.Draw(lines, size)
			}
		},
	})
}

// usageSampler samples the resource usage of tasks and computes rates.
type usageSampler struct {
	client       *api.Client
	namespace    string
	target       *target.Target // nil means all jobs in the namespace
	order        func(a, b taskUsage) int
	previous     map[string]cluster.TaskResourceUsage // by allocation and task
	unresponsive map[string]bool                      // nodes that did not respond to the last sample
}

// sample measures all running tasks.
func (s *usageSampler) sample(ctx context.Context) ([]taskUsage, error) {
	q := api.Query{Namespace: s.namespace, Filter: `ClientStatus == "running"`, Params: url.Values{"task_states": {"false"}}}
	var list []api.AllocListStub
	var err error
	if t := s.target; t != nil && len(t.Services) == 1 && !t.Services[0].Job.IsTemplate() {
		list, _, err = s.client.JobAllocations(ctx, t.Services[0].Job.ID, false, q)
	} else {
		list, _, err = s.client.Allocations(ctx, q)
	}
	if err != nil {
		return nil, err
	}
	list = slices.DeleteFunc(list, func(a api.AllocListStub) bool {
		return a.ClientStatus != cluster.ClientRunning || s.target != nil && !s.target.Includes(a, "")
	})
	all, now := []taskUsage{}, map[string]cluster.TaskResourceUsage{}
	s.unresponsive = map[string]bool{}
	var mu sync.Mutex
	var wg sync.WaitGroup
	room := make(chan struct{}, topConcurrency)
	for _, a := range list {
		room <- struct{}{}
		wg.Go(func() {
			defer func() { <-room }()
			ctx, cancel := context.WithTimeout(ctx, topNodeTimeout)
			defer cancel()
			used, err := s.client.AllocationStats(ctx, a.ID, api.Query{Namespace: a.Namespace})
			mu.Lock()
			defer mu.Unlock()
			if err != nil {
				if cluster.CodeOf(err) != cluster.CodeNotFound { // not found means that it just stopped
					s.unresponsive[a.NodeName] = true
				}
				return
			}
			for task, u := range used.Tasks {
				if s.target != nil && !s.target.Includes(a, task) {
					continue
				}
				id := a.ID.String() + " " + task
				now[id] = u
				one := taskUsage{Namespace: a.Namespace, JobID: a.JobID, Allocation: a.ID, Name: a.Name, ContainerName: a.Container(task), Task: task, Node: a.NodeName,
					CPU: u.ResourceUsage.CpuStats.Percent, Memory: u.ResourceUsage.MemoryStats.RSS}
				before, known := s.previous[id]
				took := time.Duration(u.Timestamp - before.Timestamp).Seconds()
				if known && took > 0 {
					one.Read, one.Written = trafficRates(before.ResourceUsage.Disk, u.ResourceUsage.Disk, took)
					one.Received, one.Sent = trafficRates(before.ResourceUsage.Network, u.ResourceUsage.Network, took)
				}
				all = append(all, one)
			}
		})
	}
	wg.Wait()
	s.previous = now
	lists.Sort(all, func(a, b taskUsage) int {
		return cmp.Or(s.order(a, b), display.CompareAllocNames(a.Name, b.Name), cmp.Compare(a.Task, b.Task), a.Allocation.Compare(b.Allocation))
	})
	return all, ctx.Err()
}

// trafficRates returns the bytes per second in each direction, or nil if a sample is missing.
func trafficRates(before, now *cluster.Traffic, seconds float64) (in, out *float64) {
	if before == nil || now == nil {
		return nil, nil
	}
	each := func(before, now uint64) *float64 {
		return new(float64(max(now, before)-before) / seconds)
	}
	return each(before.In, now.In), each(before.Out, now.Out)
}

// lines returns a summary and a table.
func (s *usageSampler) lines(o *cli.Output, used []taskUsage) []string {
	cpu, memory, nodes := 0.0, uint64(0), map[string]bool{}
	rows := [][]string{{"Name", "Task", "Node", "CPU", "Memory", "Read", "Written", "Received", "Sent"}}
	for _, u := range used {
		cpu, memory, nodes[u.Node] = cpu+u.CPU, memory+u.Memory, true
		rows = append(rows, []string{u.ContainerName, u.Task, u.Node, fmt.Sprintf("%.1f %%", u.CPU), termfmt.Megabytes(int(u.Memory >> 20)),
			termfmt.Rate(u.Read), termfmt.Rate(u.Written), termfmt.Rate(u.Received), termfmt.Rate(u.Sent)})
	}
	summary := fmt.Sprintf("%s on %s, using %.1f cores and %s", termfmt.Plural(len(used), "task"), termfmt.Plural(len(nodes), "node"), cpu/100, termfmt.Megabytes(int(memory>>20)))
	if len(used) == 0 {
		summary = "No running tasks"
	}
	lines := []string{summary}
	for _, node := range slices.Sorted(maps.Keys(s.unresponsive)) {
		lines = append(lines, o.Paint("33", fmt.Sprintf("Node %q did not report resource usage", node)))
	}
	if len(used) == 0 {
		return lines
	}
	return append(append(lines, ""), o.TableLines(rows)...)
}
