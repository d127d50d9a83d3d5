package main

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os/exec"
	"runtime"
	"slices"
	"strings"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/e2e/fleet"
	"github.com/cluster/cluster/e2e/lan"
	"github.com/cluster/cluster/internal/timeutil"
	"github.com/cluster/cluster/server/api"
)

// measureStability runs a service of five allocations on five nodes under a disturbance, and counts
// needless reschedules, restarts and leader changes.
func (b *bench) measureStability(ctx context.Context, disturb func(context.Context, *fleet.Fleet)) (err error) {
	f, err := b.open(ctx, fiveNodes)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, f.Close()) }()
	if err := b.serve(ctx, f, fiveNodes.first(), 5); err != nil {
		return err
	}
	before, err := restartCounts(ctx, f)
	if err != nil {
		return err
	}
	leaders := b.watch(ctx, f, disturb)
	f.LAN.Heal()
	if err := b.awaitHealthy(ctx, f, 5); err != nil {
		return errors.Join(err, b.logsAsError(f))
	}
	after, err := restartCounts(ctx, f)
	if err != nil {
		return err
	}
	moves, restarts := 0, 0
	for id, count := range after {
		was, known := before[id]
		if !known {
			moves++
		}
		restarts += count - was
	}
	fmt.Printf("  in %v: %d reschedules, %d restarts; the leader changed %d times; 3 servers with clients and 2 clients\n", b.window, moves, restarts, leaders)
	return nil
}

// watch disturbs the fleet for the measurement window, and counts leader changes.
func (b *bench) watch(ctx context.Context, f *fleet.Fleet, disturb func(context.Context, *fleet.Fleet)) (changes int) {
	ctx, cancel := context.WithTimeout(ctx, b.window)
	defer cancel()
	done := make(chan struct{})
	go func() { defer close(done); disturb(ctx, f) }()
	var last *fleet.Node
	for ctx.Err() == nil {
		if leader, err := f.Leader(ctx); err == nil && leader != last {
			if last != nil {
				changes++
			}
			last = leader
		}
		timeutil.Sleep(ctx, 200*time.Millisecond)
	}
	<-done
	return changes
}

// restartCounts returns the restart count of each allocation of the service, including terminal
// ones.
func restartCounts(ctx context.Context, f *fleet.Fleet) (restarts map[cluster.ID]int, err error) {
	err = f.TryNodes(ctx, func(ctx context.Context, client *api.Client) error {
		allocs, _, err := client.JobAllocations(ctx, service, true, api.Query{})
		restarts = map[cluster.ID]int{}
		for _, a := range allocs {
			restarts[a.ID] = 0
			for _, task := range a.TaskStates {
				restarts[a.ID] += int(task.Restarts)
			}
		}
		return err
	})
	return restarts, err
}

func lossy(part float64) func(context.Context, *fleet.Fleet) {
	return func(ctx context.Context, f *fleet.Fleet) {
		for _, n := range f.Nodes() {
			n.SetLoss(part)
		}
		<-ctx.Done()
	}
}

func (b *bench) loss10(ctx context.Context) error { return b.measureStability(ctx, lossy(0.1)) }
func (b *bench) loss30(ctx context.Context) error { return b.measureStability(ctx, lossy(0.3)) }

// blips partitions each host in turn for one second.
func (b *bench) blips(ctx context.Context) error {
	return b.measureStability(ctx, func(ctx context.Context, f *fleet.Fleet) {
		for i := 0; ; i++ {
			n := f.Nodes()[i%len(f.Nodes())]
			for _, step := range []struct {
				do     func()
				length time.Duration
			}{{n.CutOff, time.Second}, {n.Heal, 19 * time.Second}} {
				step.do()
				if !timeutil.Sleep(ctx, step.length) {
					return
				}
			}
		}
	})
}

// busy keeps every core busy with two processes.
func (b *bench) busy(ctx context.Context) error {
	return b.measureStability(ctx, func(ctx context.Context, _ *fleet.Fleet) {
		var all []*exec.Cmd
		for range 2 * runtime.NumCPU() {
			cmd := exec.CommandContext(ctx, "sh", "-c", "while :; do :; done")
			if cmd.Start() == nil {
				all = append(all, cmd)
			}
		}
		for _, cmd := range all {
			_ = cmd.Wait() // killed by the context
		}
	})
}

// idleNodes measures the traffic and CPU of five idle nodes.
//
// Of a client's kB/s, 0.6 is memberlist's probes and 0.3 its lease. The leader's CPU goes to
// Raft heartbeats, which hashicorp/raft sends to each follower every 70 to 140 ms.
func (b *bench) idleNodes(ctx context.Context) (err error) {
	f, err := b.open(ctx, fiveNodes)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, f.Close()) }()
	timeutil.Sleep(ctx, 15*time.Second) // let the startup activity end
	type hostUsage struct {
		traffic lan.Traffic
		cpu     time.Duration
	}
	sample := func() map[string]hostUsage {
		all := map[string]hostUsage{}
		for _, n := range f.Nodes() {
			all[n.Name] = hostUsage{n.Traffic(), hostCPU(n)}
		}
		return all
	}
	before, start := sample(), time.Now()
	timeutil.Sleep(ctx, b.idle)
	after, seconds := sample(), time.Since(start).Seconds()
	for _, n := range f.Nodes() {
		was, is := before[n.Name], after[n.Name]
		kinds := map[string]float64{}
		for flow, count := range is.traffic.Flows {
			kinds[trafficKind(flow)] += float64(count.Bytes-was.traffic.Flows[flow].Bytes) / seconds
		}
		var parts []string
		for _, k := range slices.Sorted(maps.Keys(kinds)) {
			parts = append(parts, fmt.Sprintf("%s %.0f B/s", k, kinds[k]))
		}
		fmt.Printf("  %s (%s): sent %.0f B/s, received %.0f B/s (with Ethernet headers; both: %s), %.2f %% of a core\n", n.Name, n.Role,
			float64(is.traffic.Sent.Bytes-was.traffic.Sent.Bytes)/seconds, float64(is.traffic.Received.Bytes-was.traffic.Received.Bytes)/seconds,
			strings.Join(parts, ", "), 100*(is.cpu-was.cpu).Seconds()/seconds)
	}
	return nil
}

func trafficKind(f lan.Flow) string {
	switch f.Port {
	case 4647:
		return "between nodes"
	case 4648:
		return map[bool]string{true: "gossip TCP", false: "gossip UDP"}[f.Protocol == 6]
	case 0:
		return "neighbours"
	}
	return "other"
}
