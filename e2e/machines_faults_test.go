package e2e

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/cluster/cluster/e2e/fleet"
	"github.com/cluster/cluster/e2e/lan"
	"github.com/cluster/cluster/internal/testhost"
	"github.com/cluster/cluster/server/api"
)

var (
	linearSeed = flag.Uint64("linear.seed", 0, "random seed of TestJobsAreLinearizable; 0 picks one")
	linearTime = flag.Duration("linear.time", 40*time.Second, "how long TestJobsAreLinearizable injects faults")
	twiceRuns  = flag.Int("twice.runs", 10, "how often TestFencingPreventsOverlap partitions a host")
)

// startCluster starts a cluster with the given roles, bootstrapped by the node named first.
func startCluster(t *testing.T, first string, roles map[string]fleet.Role) *fleet.Fleet {
	t.Helper()
	f := fleet.New(t, fleet.Config{Program: binaries.cluster})
	for name := range roles {
		if _, err := f.Node(name); err != nil {
			t.Fatal(err)
		}
	}
	if err := f.Bootstrap(t.Context(), roles, first); err != nil {
		t.Fatal(err)
	}
	if err := allReady(t.Context(), f); err != nil {
		t.Fatal(err)
	}
	servers := 0
	for _, role := range roles {
		if role != fleet.Client {
			servers++
		}
	}
	err := fleet.Wait(t.Context(), waitTimeout, "votes for all servers", func(ctx context.Context) error { // until then, losing one server can lose the quorum
		seats, err := f.Nodes()[0].API().RaftConfiguration(ctx, api.Query{})
		if err == nil && len(slices.DeleteFunc(seats.Servers, func(s api.RaftServer) bool { return !s.Voter })) < servers-(servers+1)%2 {
			err = errors.New("some have none")
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return f
}

func allReady(ctx context.Context, f *fleet.Fleet) error {
	for _, n := range f.Nodes() {
		if err := n.Ready(ctx); err != nil {
			return err
		}
	}
	return nil
}

// faults are the failures that can be injected into a node. Each lasts until undo is called.
var faults = []struct {
	name     string
	do, undo func(f *fleet.Fleet, n, other *fleet.Node) error
}{
	{"cut off", infallible(func(_ *fleet.Fleet, n, _ *fleet.Node) { n.CutOff() }), healNetwork},
	{"outbound traffic dropped", infallible(func(_ *fleet.Fleet, n, _ *fleet.Node) { n.Out(func(c *lan.Condition) { c.Cut = true }) }), healNetwork},
	{"hears nobody", infallible(func(_ *fleet.Fleet, n, _ *fleet.Node) { n.In(func(c *lan.Condition) { c.Cut = true }) }), healNetwork},
	{"partitioned from one node", infallible(func(f *fleet.Fleet, n, other *fleet.Node) {
		f.LAN.Set(n.Machine, other.Machine, lan.Condition{Cut: true})
		f.LAN.Set(other.Machine, n.Machine, lan.Condition{Cut: true})
	}), healNetwork},
	{"traffic to one node dropped", infallible(func(f *fleet.Fleet, n, other *fleet.Node) {
		f.LAN.Set(n.Machine, other.Machine, lan.Condition{Cut: true})
	}), healNetwork},
	{"losses", infallible(func(_ *fleet.Fleet, n, _ *fleet.Node) { n.SetLoss(0.3) }), healNetwork},
	{"far away", infallible(func(_ *fleet.Fleet, n, _ *fleet.Node) { n.Delay(200 * time.Millisecond) }), healNetwork},
	{"agent killed", func(_ *fleet.Fleet, n, _ *fleet.Node) error { return n.Crash("agent") }, restartIfStopped},
	{"supervisor and agent killed", func(_ *fleet.Fleet, n, _ *fleet.Node) error { return n.Crash("both") }, restartNode},
	{"off", func(_ *fleet.Fleet, n, _ *fleet.Node) error { return n.PowerOff() }, restartNode},
	{"suspended", func(_ *fleet.Fleet, n, _ *fleet.Node) error { return n.Suspend() }, infallible(func(_ *fleet.Fleet, n, _ *fleet.Node) { n.Resume() })},
}

func infallible(do func(f *fleet.Fleet, n, other *fleet.Node)) func(f *fleet.Fleet, n, other *fleet.Node) error {
	return func(f *fleet.Fleet, n, other *fleet.Node) error { do(f, n, other); return nil }
}

func healNetwork(f *fleet.Fleet, _, _ *fleet.Node) error { f.LAN.Heal(); return nil }

func restartNode(_ *fleet.Fleet, n, _ *fleet.Node) error { return n.Start("") }

// restartIfStopped restarts the node if its supervisor has exited too, which happens when the first
// agent is killed before it is ready.
func restartIfStopped(f *fleet.Fleet, n, _ *fleet.Node) error {
	f.LAN.Heal()
	if n.Running() {
		return nil
	}
	return n.Start("")
}

// TestJobsAreLinearizable injects one fault after another into three servers while clients read and
// write through all of them.
func TestJobsAreLinearizable(t *testing.T) {
	testhost.Slow(t)
	endToEnd(t)
	seed := *linearSeed
	if seed == 0 {
		seed = rand.Uint64()
	}
	t.Logf("go test ./e2e -run ^TestJobsAreLinearizable$ -linear.seed %d -linear.time %v", seed, *linearTime)
	rng := rand.New(rand.NewPCG(seed, 1))
	f := startCluster(t, "a", map[string]fleet.Role{"a": fleet.Both, "b": fleet.Both, "c": fleet.Both})
	h := newHistory(f.Nodes(), seed)
	stop := h.record(t.Context(), 8)
	defer stop()
	for start := time.Now(); time.Since(start) < *linearTime; {
		nodes := f.Nodes()
		rng.Shuffle(len(nodes), func(i, j int) { nodes[i], nodes[j] = nodes[j], nodes[i] })
		fault := faults[rng.IntN(len(faults))]
		t.Logf("%v: %s, %s", time.Since(start).Round(time.Millisecond), nodes[0].Name, fault.name)
		if err := fault.do(f, nodes[0], nodes[1]); err != nil {
			t.Errorf("%s: %v", fault.name, err)
		}
		<-time.After(time.Duration(500+rng.IntN(5000)) * time.Millisecond)
		if err := fault.undo(f, nodes[0], nodes[1]); err != nil {
			t.Errorf("after %s: %v", fault.name, err)
		}
		<-time.After(time.Duration(rng.IntN(3000)) * time.Millisecond)
	}
	f.LAN.Heal()
	if err := allReady(t.Context(), f); err != nil {
		t.Error(err)
	}
	stop()
	h.check(t)
}

// TestFencingPreventsOverlap repeatedly kills an agent and partitions its host while it runs a
// fenced task. The old task's last write must precede the replacement's first.
func TestFencingPreventsOverlap(t *testing.T) {
	testhost.Slow(t)
	endToEnd(t)
	f := startCluster(t, "s", map[string]fleet.Role{"s": fleet.Server, "a": fleet.Client, "b": fleet.Client})
	dir := t.TempDir()
	ctx := t.Context()
	job, err := filepath.Abs("testdata/machines/fenced.hcl")
	if err != nil {
		t.Fatal(err)
	}
	if _, err := f.Named("s").CLI(ctx, "job", "run", "-var", "dir="+dir, job); err != nil {
		t.Fatal(err)
	}
	for range *twiceRuns {
		var n *fleet.Node
		err := fleet.Wait(ctx, waitTimeout, "the instance", func(ctx context.Context) error {
			placed, err := f.Placed(ctx, "fenced")
			if n = f.Named(placed["fenced.fenced[0]"]); n == nil && err == nil {
				err = errors.New("there is none")
			}
			return err
		})
		if err != nil {
			t.Fatal(err)
		}
		before := listFiles(t, dir)
		if err := n.Crash("agent"); err != nil {
			t.Error(err)
		}
		n.CutOff()
		err = fleet.Wait(ctx, time.Minute, "a replacement", func(context.Context) error {
			if now := listFiles(t, dir); len(now) == len(before) {
				return errors.New("no new file")
			}
			return nil
		})
		if err != nil {
			t.Fatal(err)
		}
		<-time.After(time.Second) // time for the old task to write, if it still could
		n.Heal()
		if err := allReady(ctx, f); err != nil {
			t.Fatal(err)
		}
	}
	check(t, checkNoOverlap(t, dir))
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Error(err)
	}
}

func listFiles(t *testing.T, dir string) []string {
	t.Helper()
	all, err := filepath.Glob(filepath.Join(dir, "*"))
	check(t, err)
	return all
}

// checkNoOverlap returns an error if the time spans of two files overlap.
func checkNoOverlap(t *testing.T, dir string) error {
	t.Helper()
	type span struct {
		file        string
		first, last time.Time
	}
	var all []span
	for _, file := range listFiles(t, dir) {
		text, err := os.ReadFile(file)
		if err != nil {
			return err
		}
		lines := strings.Fields(string(text))
		if len(lines) == 0 {
			continue
		}
		var times [2]time.Time
		for i, line := range []string{lines[0], lines[len(lines)-1]} {
			n, err := strconv.ParseInt(line, 10, 64)
			if err != nil {
				return err
			}
			times[i] = time.Unix(0, n)
		}
		all = append(all, span{filepath.Base(file), times[0], times[1]})
	}
	slices.SortFunc(all, func(a, b span) int { return a.first.Compare(b.first) })
	for i := range all[:max(0, len(all)-1)] {
		rest := all[i+1].first.Sub(all[i].last)
		t.Logf("%s stopped writing %v before %s started", all[i].file, rest, all[i+1].file)
		if rest <= 0 {
			return fmt.Errorf("%s and %s wrote at the same time", all[i].file, all[i+1].file)
		}
	}
	return nil
}

// TestSuspendedLeaderServesNoStaleReads queries a suspended leader after the other servers have
// moved on. When it resumes it must return their writes, although it finds their old Raft
// acknowledgements in its socket buffers.
func TestSuspendedLeaderServesNoStaleReads(t *testing.T) {
	endToEnd(t)
	f := startCluster(t, "a", map[string]fleet.Role{"a": fleet.Both, "b": fleet.Both, "c": fleet.Both})
	ctx := t.Context()
	for value := 2; value < 12; value += 2 {
		suspended, err := f.AwaitLeader(ctx)
		if err != nil {
			t.Fatal(err)
		}
		mustWriteJob(t, suspended, value)
		if err := suspended.Suspend(); err != nil {
			t.Fatal(err)
		}
		nodes := f.Nodes()
		awake := nodes[slices.IndexFunc(nodes, func(n *fleet.Node) bool { return n != suspended })]
		mustWriteJob(t, awake, value+1)
		fresh := fmt.Sprintf("new-%d", value) // a job that the suspended leader does not know
		if _, err := perform(ctx, awake.API(), jobInput{verb: writeJob, job: fresh, value: 1}); err != nil {
			t.Fatal(err)
		}
		ask := func(in jobInput) (jobOutput, error) {
			ctx, cancel := context.WithTimeout(ctx, 20*time.Second)
			defer cancel()
			return perform(ctx, suspended.API(), in)
		}
		var asking sync.WaitGroup
		for range 8 {
			asking.Go(func() {
				if out, err := ask(jobInput{verb: readJob, job: "asleep"}); err == nil && out.value != value+1 {
					t.Errorf("resumed leader %s returned the stale value %d, want %d", suspended.Name, out.value, value+1)
				}
			})
		}
		asking.Go(func() {
			if _, err := ask(jobInput{verb: stopJob, job: fresh}); err != nil {
				return // an error promises nothing
			}
			if out, err := ask(jobInput{verb: readJob, job: fresh}); err == nil && !out.stopped {
				t.Errorf("resumed leader %s confirmed the stop of %s, but the job is not stopped", suspended.Name, fresh)
			}
		})
		<-time.After(200 * time.Millisecond) // let the requests reach its sockets
		suspended.Resume()
		asking.Wait()
		if err := allReady(ctx, f); err != nil {
			t.Fatal(err)
		}
	}
}

// mustWriteJob writes the value to the job through the node, retrying until that succeeds.
func mustWriteJob(t *testing.T, n *fleet.Node, value int) {
	t.Helper()
	err := fleet.Wait(t.Context(), waitTimeout, "a leader that writes", func(ctx context.Context) error {
		_, err := perform(ctx, n.API(), jobInput{verb: writeJob, job: "asleep", value: value})
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
}
