package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/cluster/cluster/e2e/fleet"
	"github.com/cluster/cluster/internal/timeutil"
	"github.com/cluster/cluster/server/api"
)

const (
	// waitTimeout limits every wait.
	waitTimeout = 2 * time.Minute
	// pollInterval is the time between two checks of a condition.
	pollInterval = 5 * time.Millisecond
	// service is the name of the job that is rescheduled, and of its service.
	service = "web"
	// runsPerFleet keeps within the scheduler's rate limit: it replaces a lost allocation ten times
	// an hour immediately, and then only after two minutes.
	runsPerFleet = 10
)

const serviceJob = `job "web" {
  group "web" {
    count = %d
    network {
      port "http" {}
    }
    service {
      name     = "web"
      provider = "nomad"
      port     = "http"
      check {
        type     = "http"
        path     = "/health"
        interval = "1s"
        timeout  = "1s"
      }
    }
    update {
      min_healthy_time = "0s"
    }
    task "web" {
      driver = "raw_exec"
      config {
        command = %q
      }
      resources {
        cpu    = 10
        memory = 10
      }
    }
  }
}
`

// serve runs the service with count allocations.
func (b *bench) serve(ctx context.Context, f *fleet.Fleet, first string, count int) error {
	file := filepath.Join(b.dir, "web.hcl")
	if err := os.WriteFile(file, fmt.Appendf(nil, serviceJob, count, b.hello), 0o644); err != nil {
		return err
	}
	if _, err := f.Named(first).CLI(ctx, "job", "run", file); err != nil {
		return err
	}
	return f.AwaitPlaced(ctx, service, count, waitTimeout)
}

// until polls try until it succeeds.
func until(ctx context.Context, what string, try func(context.Context) error) error {
	ctx, cancel := context.WithTimeout(ctx, waitTimeout)
	defer cancel()
	for {
		err := try(ctx)
		if err == nil {
			return nil
		}
		if !timeutil.Sleep(ctx, pollInterval) {
			return fmt.Errorf("timed out waiting until %s: %w", what, err)
		}
	}
}

// serversExcept returns the running servers other than but.
func serversExcept(f *fleet.Fleet, but *fleet.Node) []*fleet.Node {
	return slices.DeleteFunc(f.Nodes(), func(n *fleet.Node) bool { return n == but || n.Role == fleet.Client || !n.Running() })
}

// awaitWrite waits until one of the nodes accepts a write.
func awaitWrite(ctx context.Context, nodes []*fleet.Node) (time.Time, error) {
	ctx, done := context.WithTimeout(ctx, waitTimeout)
	defer done()
	accepted := make(chan time.Time, len(nodes))
	var trying sync.WaitGroup
	for i, n := range nodes {
		trying.Go(func() {
			_ = until(ctx, "a write is accepted", func(ctx context.Context) error { // another node may succeed first
				ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
				defer cancel()
				if err := write(ctx, n.API(), i); err != nil {
					return err
				}
				accepted <- time.Now()
				done()
				return nil
			})
		})
	}
	trying.Wait()
	select {
	case at := <-accepted:
		return at, nil
	default:
		return time.Time{}, errors.New("no write was accepted")
	}
}

func write(ctx context.Context, client *api.Client, i int) error {
	task := map[string]any{"Name": "none", "Driver": "raw_exec", "Config": map[string]any{"command": "true"}}
	group := map[string]any{"Name": "none", "Count": 0, "Tasks": []any{task}}
	job := map[string]any{"ID": fmt.Sprint("write-", i), "Meta": map[string]any{"at": time.Now().String()}, "TaskGroups": []any{group}}
	_, err := client.Put(ctx, "/v1/jobs", api.Query{}, map[string]any{"Job": job}, nil)
	return err
}

// awaitRescheduled waits until an observer reports that all allocations run, none of them on the
// victim.
func awaitRescheduled(ctx context.Context, observers []*fleet.Node, victim string, count int) (time.Time, error) {
	err := until(ctx, "the allocations of "+victim+" are rescheduled", func(ctx context.Context) error {
		var err error
		for _, n := range observers {
			var placed map[string]string
			if placed, err = fleet.Placed(ctx, n.API(), service, api.Query{Stale: true}); err != nil {
				continue
			}
			if err = checkRescheduled(placed, victim, count); err == nil {
				return nil
			}
		}
		return err
	})
	return time.Now(), err
}

func checkRescheduled(placed map[string]string, victim string, count int) error {
	for _, node := range placed {
		if node == victim {
			return fmt.Errorf("unexpected placement: %v", placed)
		}
	}
	if len(placed) != count {
		return fmt.Errorf("unexpected placement: %v", placed)
	}
	return nil
}

// awaitDNSRemoval waits until no other node's DNS returns an address of the victim.
func awaitDNSRemoval(ctx context.Context, f *fleet.Fleet, victim *fleet.Node) (time.Time, error) {
	gone := victim.Addresses()
	var asking sync.WaitGroup
	var mu sync.Mutex
	var last time.Time
	var errs []error
	for _, n := range f.Nodes() {
		if n == victim || !n.Running() {
			continue
		}
		asking.Go(func() {
			err := until(ctx, n.Name+" no longer resolves to "+victim.Name, func(ctx context.Context) error {
				found, err := n.Resolve(ctx, service+".cluster.internal")
				for _, address := range found {
					if slices.Contains(gone, address) {
						return errors.New("the address is still in DNS")
					}
				}
				if err == nil && len(found) == 0 {
					err = errors.New("the DNS response is empty")
				}
				return err
			})
			mu.Lock()
			defer mu.Unlock()
			last, errs = time.Now(), append(errs, err)
		})
	}
	asking.Wait()
	return last, errors.Join(errs...)
}

// awaitHealthy heals the fleet, waits until all nodes are ready and count allocations run, and lets
// the cluster settle.
func (b *bench) awaitHealthy(ctx context.Context, f *fleet.Fleet, count int) error {
	f.LAN.Heal()
	for _, n := range f.Nodes() {
		if !n.Running() {
			if err := n.Start(""); err != nil {
				return err
			}
		}
	}
	for _, n := range f.Nodes() {
		if err := n.Ready(ctx); err != nil {
			return err
		}
	}
	if err := f.AwaitPlaced(ctx, service, count, waitTimeout); err != nil {
		return err
	}
	timeutil.Sleep(ctx, b.settle)
	return f.AwaitPlaced(ctx, service, count, waitTimeout)
}

// repeat calls run b.runs times, each time on a healthy cluster with a service of count allocations.
func (b *bench) repeat(ctx context.Context, t topology, count int, run func(*fleet.Fleet, *fleet.Node) error) error {
	for left := b.runs; left > 0; left -= runsPerFleet {
		if err := b.repeatOnNewFleet(ctx, t, count, min(left, runsPerFleet), run); err != nil {
			return err
		}
	}
	return nil
}

func (b *bench) repeatOnNewFleet(ctx context.Context, t topology, count, runs int, run func(*fleet.Fleet, *fleet.Node) error) (err error) {
	f, err := b.open(ctx, t)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, f.Close()) }()
	if err := b.serve(ctx, f, t.first(), count); err != nil {
		return err
	}
	for range runs {
		if err := b.awaitHealthy(ctx, f, count); err != nil {
			return errors.Join(err, b.logsAsError(f))
		}
		var leader *fleet.Node
		err := until(ctx, "there is a leader", func(ctx context.Context) (err error) {
			leader, err = f.Leader(ctx)
			return err
		})
		if err == nil {
			err = run(f, leader)
		}
		if err != nil {
			return errors.Join(err, b.logsAsError(f))
		}
	}
	return nil
}

func (b *bench) leaderKilled(ctx context.Context) error {
	var took []time.Duration
	err := b.repeat(ctx, separateRoles, 3, func(f *fleet.Fleet, leader *fleet.Node) error {
		at := time.Now()
		if err := leader.Crash("both"); err != nil {
			return err
		}
		accepted, err := awaitWrite(ctx, serversExcept(f, leader))
		took = append(took, accepted.Sub(at))
		return err
	})
	fmt.Println("  leader killed to next write:", summarize(took))
	return err
}

// chooseVictim returns a node with an allocation, other than not.
func chooseVictim(ctx context.Context, f *fleet.Fleet, not *fleet.Node) (*fleet.Node, error) {
	placed, err := f.Placed(ctx, service)
	if err != nil {
		return nil, err
	}
	for _, name := range placed {
		if n := f.Named(name); n != not {
			return n, nil
		}
	}
	return nil, fmt.Errorf("no node has an allocation: %v", placed)
}

// cut partitions a host, and measures the time until its allocations are rescheduled and its DNS
// records removed.
func cut(ctx context.Context, f *fleet.Fleet, n *fleet.Node, count int) (work, name time.Duration, err error) {
	at := time.Now()
	n.CutOff()
	var waiting sync.WaitGroup
	var unnamed time.Time
	var nameErr error
	waiting.Go(func() { unnamed, nameErr = awaitDNSRemoval(ctx, f, n) })
	running, err := awaitRescheduled(ctx, serversExcept(f, n), n.Name, count)
	waiting.Wait()
	return running.Sub(at), unnamed.Sub(at), errors.Join(err, nameErr)
}

// cuts repeatedly measures a partition of the host that choose returns.
func (b *bench) cuts(ctx context.Context, t topology, choose func(f *fleet.Fleet, leader *fleet.Node) (*fleet.Node, error)) error {
	var work, names []time.Duration
	err := b.repeat(ctx, t, 3, func(f *fleet.Fleet, leader *fleet.Node) error {
		n, err := choose(f, leader)
		if err != nil {
			return err
		}
		w, u, err := cut(ctx, f, n, 3)
		work, names = append(work, w), append(names, u)
		return err
	})
	fmt.Println("  disconnected to rescheduled:", summarize(work))
	fmt.Println("  disconnected to removed from DNS on all nodes:", summarize(names))
	return err
}

func (b *bench) clientCut(ctx context.Context) error {
	return b.cuts(ctx, separateRoles, func(f *fleet.Fleet, leader *fleet.Node) (*fleet.Node, error) { return chooseVictim(ctx, f, leader) })
}

func (b *bench) clientCutAfterLeader(ctx context.Context) error {
	return b.cuts(ctx, separateRoles, func(f *fleet.Fleet, leader *fleet.Node) (*fleet.Node, error) {
		n, err := chooseVictim(ctx, f, leader)
		if err != nil {
			return nil, err
		}
		err = leader.Crash("both")
		<-time.After(3 * time.Second)
		return n, err
	})
}

func (b *bench) leaderCut(ctx context.Context) error {
	return b.cuts(ctx, threeNodes, func(f *fleet.Fleet, leader *fleet.Node) (*fleet.Node, error) {
		placed, err := f.Placed(ctx, service)
		if err == nil && checkRescheduled(placed, leader.Name, 3) == nil {
			err = fmt.Errorf("the leader %s has no allocations: %v", leader.Name, placed)
		}
		return leader, err
	})
}

func (b *bench) start(ctx context.Context) error {
	var took []time.Duration
	for range b.runs {
		f, err := b.machines(separateRoles)
		if err != nil {
			return err
		}
		at := time.Now()
		err = f.Bootstrap(ctx, separateRoles, separateRoles.first())
		for _, n := range f.Nodes() {
			if err == nil {
				err = n.Ready(ctx)
			}
		}
		took = append(took, time.Since(at))
		if err != nil {
			err = errors.Join(err, b.logsAsError(f))
		}
		if err := errors.Join(err, f.Close()); err != nil {
			return err
		}
	}
	fmt.Println("  first process started to all six ready, including join tokens:", summarize(took))
	return nil
}
