// This file implements `cluster compose stats`.

package composecmd

import (
	"fmt"
	"slices"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/output/termfmt"
	"github.com/cluster/cluster/internal/text/bytesize"
	"github.com/cluster/cluster/internal/timeutil"
	"github.com/cluster/cluster/server/api"
)

func composeStats(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "stats", Short: "show the resource usage of a project's containers", Args: "[SERVICE…]", MaxArgs: -1,
		Long:    "Prints a sample every second. 100% CPU is one core. A container without a memory limit has its node's.",
		Example: "cluster compose stats\ncluster compose stats --no-stream --format json web",
		Flags: composeFlags(formatFlag(),
			&cli.BoolFlag{Name: "all", Aliases: []string{"a"}, Usage: "also list containers that do not run"},
			&cli.BoolFlag{Name: "no-stream", Usage: "print one sample, and exit"},
			&cli.BoolFlag{Name: "no-trunc", Usage: "print full allocation IDs"}),
		Run: showStats,
	})
}

// statsRow is the usage of a container, with the fields of `docker stats`. Unknown values are "--".
type statsRow struct {
	ID, Name, Container, CPUPerc, MemUsage, MemPerc, NetIO, BlockIO string

	ContainerName string // see deploy.Container
}

const statsInterval = time.Second

func showStats(c *cli.Context) error {
	p, format, err := findProjectToList(c, false)
	if err != nil {
		return err
	}
	nodeMemory := map[cluster.ID]int{}
	if _, err := p.sampleStats(nodeMemory); err != nil { // nodes measure CPU usage since the previous request
		return err
	}
	for timeutil.Sleep(c.Ctx(), statsInterval) {
		rows, err := p.sampleStats(nodeMemory)
		if err != nil {
			return err
		}
		if c.Out.IsTerminal && !c.Bool("no-stream") {
			fmt.Fprint(c.App.Stdout, "\x1b[H\x1b[2J")
		}
		titles := []string{"ID", "Name", "CPU %", "Mem Usage / Limit", "Mem %", "Net I/O", "Block I/O"}
		err = printRows(c, format, rows, titles, func(r statsRow) []string {
			return []string{r.ID, r.ContainerName, r.CPUPerc, r.MemUsage, r.MemPerc, r.NetIO, r.BlockIO}
		})
		if err != nil || c.Bool("no-stream") {
			return err
		}
		if err := p.engine.LoadJobs(c.Ctx()); err != nil {
			return err
		}
	}
	return c.Ctx().Err()
}

// sampleStats reads the usage of the selected containers. nodeMemory caches each node's MB.
func (p *composeProject) sampleStats(nodeMemory map[cluster.ID]int) (rows []statsRow, err error) {
	replicas, err := p.replicas(p.Args().Slice())
	if err != nil {
		return nil, err
	}
	for _, r := range slices.DeleteFunc(replicas, func(r replica) bool { return !r.isRunning() && !p.Bool("all") }) {
		row := statsRow{termfmt.ID(r.AllocID, p.Bool("no-trunc")), r.Name, r.AllocID.String(), "--", "-- / --", "--", "-- / --", "-- / --", r.ContainerName}
		if r.isRunning() {
			if usage, err := p.client.AllocationStats(p.Ctx(), r.AllocID, p.query()); err != nil && p.Ctx().Err() == nil {
				p.WarnOnce(fmt.Sprintf("cannot read the usage of %s: %v", r.ContainerName, err))
			} else if err != nil {
				return nil, err
			} else if task, measured := usage.Tasks[r.Service]; measured {
				row.setUsage(task.ResourceUsage, int64(p.memoryLimitMB(r, nodeMemory))<<20)
			}
		}
		rows = append(rows, row)
	}
	return rows, nil
}

// memoryLimitMB returns the most memory that a container can use, or 0 if that is unknown.
func (p *composeProject) memoryLimitMB(r replica, nodeMemory map[cluster.ID]int) int {
	task := r.job.Group(r.alloc.TaskGroup).Task(r.Service)
	if hard, _ := task.Config["memory_hard_limit"].(float64); hard >= 0 {
		return max(int(hard), task.Resources.MemoryMaxMB, task.Resources.MemoryMB)
	}
	id := r.alloc.NodeID
	if _, asked := nodeMemory[id]; !asked {
		nodeMemory[id] = 0
		if node, _, err := p.client.Node(p.Ctx(), id, api.Query{}); err == nil { // the token may not read nodes
			nodeMemory[id] = int(node.NodeResources.Memory.MemoryMB)
		}
	}
	return nodeMemory[id]
}

// setUsage fills in the row. limit is in bytes; 0 means unknown.
func (r *statsRow) setUsage(u cluster.ResourceUsage, limit int64) {
	used := int64(u.MemoryStats.Usage)
	r.CPUPerc, r.MemUsage = fmt.Sprintf("%.2f%%", u.CpuStats.Percent), compactSize(used)+" / --"
	if limit > 0 {
		r.MemUsage, r.MemPerc = compactSize(used)+" / "+compactSize(limit), fmt.Sprintf("%.2f%%", 100*float64(used)/float64(limit))
	}
	for cell, traffic := range map[*string]*cluster.Traffic{&r.NetIO: u.Network, &r.BlockIO: u.Disk} {
		if traffic != nil {
			*cell = compactSize(int64(traffic.In)) + " / " + compactSize(int64(traffic.Out))
		}
	}
}

// compactSize formats bytes as one word, such as 1.5MiB, which scripts split by spaces.
func compactSize(bytes int64) string {
	size, units := float64(bytes), bytesize.Units()
	for size >= 1024 && len(units) > 1 {
		size, units = size/1024, units[1:]
	}
	return fmt.Sprintf("%.4g%s", size, units[0])
}
