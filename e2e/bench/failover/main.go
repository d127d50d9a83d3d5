// Command failover measures how quickly allocations, writes and DNS recover after a failure, and
// how stable a cluster is under disturbances. It runs the real binary on hosts made of network
// namespaces, and needs root. It prints results without judging them. `make bench-failover` runs
// it, and docs/reference/benchmarks.md has the results.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/cluster/cluster/e2e/fleet"
	"github.com/cluster/cluster/e2e/lan"
	"github.com/cluster/cluster/e2e/load"
)

// bench holds the settings of one run.
type bench struct {
	program, hello string // absolute paths
	dir            string
	runs           int
	rate           int           // requests per second
	settle         time.Duration // healthy time between runs
	window         time.Duration // duration of each stability measurement
	idle           time.Duration // duration of the idle measurement
	keep           bool
	fleets         int // number created so far
}

// rows are the measurements by name, in the order in which they run.
var rows = []struct {
	name, what string
	run        func(*bench, context.Context) error
}{
	{"leader", "3 servers + 3 clients: leader killed (-9) to the next accepted write", (*bench).leaderKilled},
	{"client", "3 + 3: client failure to its allocations running elsewhere, and its endpoints gone from DNS", (*bench).clientCut},
	{"client-after-leader", "the same, disconnected 3 s after the leader was killed", (*bench).clientCutAfterLeader},
	{"three", "three combined nodes: leader failure to its allocations running elsewhere", (*bench).leaderCut},
	{"start", "3 + 3: cold start to all ready", (*bench).start},
	{"templates", "three nodes: variable written to templates rendered", (*bench).templates},
	{"loss10", "reschedules and restarts with 10 % packet loss on every link of 5 nodes", (*bench).loss10},
	{"loss30", "reschedules and restarts with 30 % packet loss", (*bench).loss30},
	{"busy", "reschedules and restarts with all CPUs saturated", (*bench).busy},
	{"blips", "reschedules and restarts with a 1 s outage every 20 s", (*bench).blips},
	{"idle", "traffic and CPU of 5 idle nodes", (*bench).idleNodes},
	{"tunnels", "three nodes with one allocation each in bridge mode: cost of the idle tunnels", (*bench).tunnels},
	{"requests", "three nodes: requests to a service and a download, while it is updated (-runs times), one node is drained and then killed", (*bench).requests},
}

func main() {
	if len(os.Args) > 1 && os.Args[1] == "load" {
		os.Exit(load.Main(os.Args[2:]))
	}
	b := &bench{}
	flag.IntVar(&b.rate, "rate", 1000, "requests a second")
	flag.IntVar(&b.runs, "runs", 20, "number of runs of each failure")
	flag.DurationVar(&b.settle, "settle", 3*time.Second, "how long the cluster must be healthy before the next failure")
	flag.DurationVar(&b.window, "window", 10*time.Minute, "duration of each stability measurement")
	flag.DurationVar(&b.idle, "idle", time.Minute, "duration of the idle measurement")
	flag.BoolVar(&b.keep, "keep", false, "keep the hosts' directories and logs")
	chosen := flag.String("rows", "", "comma-separated rows to run, of: "+names())
	flag.StringVar(&b.program, "program", "bin/cluster", "the binary under test")
	flag.StringVar(&b.hello, "hello", "bin/hello", "the web service that it runs")
	flag.Parse()
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	if err := b.measure(ctx, *chosen); err != nil {
		fmt.Fprintln(os.Stderr, "failover:", err)
		os.Exit(1)
	}
}

func names() string {
	var all []string
	for _, row := range rows {
		all = append(all, row.name)
	}
	return strings.Join(all, ",")
}

func (b *bench) measure(ctx context.Context, chosen string) (err error) {
	if err := lan.Missing(); err != nil {
		return err
	}
	if b.program, err = filepath.Abs(b.program); err != nil {
		return err
	}
	if b.hello, err = filepath.Abs(b.hello); err != nil {
		return err
	}
	if b.dir, err = os.MkdirTemp("", "fo"); err != nil {
		return err
	}
	if b.keep {
		fmt.Println("directories are kept in", b.dir)
	} else {
		defer os.RemoveAll(b.dir)
	}
	fmt.Printf("machine: %d CPUs, Linux %s; network: 1500 byte frames, no loss or delay unless stated; %d runs each, %v apart\n",
		runtime.NumCPU(), kernelRelease(), b.runs, b.settle)
	wanted := strings.FieldsFunc(chosen, func(r rune) bool { return r == ',' || r == ' ' })
	for _, name := range wanted {
		if !strings.Contains(","+names()+",", ","+name+",") {
			return fmt.Errorf("unknown row %s: the rows are %s", name, names())
		}
	}
	var errs []error
	for _, row := range rows {
		if len(wanted) > 0 && !slices.Contains(wanted, row.name) || ctx.Err() != nil {
			continue
		}
		fmt.Printf("%s: %s\n", row.name, row.what)
		before := loadAverage()
		if err := row.run(b, ctx); err != nil { // the other rows still run
			errs = append(errs, fmt.Errorf("%s was not measured", row.name))
			fmt.Printf("  not measured: %v\n", err)
		}
		fmt.Printf("  (load average %s before, %s after)\n", before, loadAverage())
	}
	return errors.Join(errs...)
}

func kernelRelease() string {
	text, _ := os.ReadFile("/proc/sys/kernel/osrelease")
	return strings.TrimSpace(string(text))
}

// loadAverage returns the one-minute load average, which is needed to interpret any result.
func loadAverage() string {
	text, _ := os.ReadFile("/proc/loadavg")
	first, _, _ := strings.Cut(string(text), " ")
	return first
}

// summarize formats the median, 95th percentile and range of the durations.
func summarize(all []time.Duration) string {
	if len(all) == 0 {
		return "none"
	}
	all = slices.Sorted(slices.Values(all))
	at := func(q float64) time.Duration {
		return all[int(q*float64(len(all)-1)+0.5)].Round(time.Millisecond)
	}
	return fmt.Sprintf("median %v, p95 %v, min %v, max %v of %d", at(0.5), at(0.95), at(0), at(1), len(all))
}

// topology maps a fleet's node names to their roles.
type topology map[string]fleet.Role

var (
	separateRoles = topology{"s1": fleet.Server, "s2": fleet.Server, "s3": fleet.Server, "c1": fleet.Client, "c2": fleet.Client, "c3": fleet.Client}
	threeNodes    = topology{"n1": fleet.Both, "n2": fleet.Both, "n3": fleet.Both}
	fiveNodes     = topology{"n1": fleet.Both, "n2": fleet.Both, "n3": fleet.Both, "n4": fleet.Client, "n5": fleet.Client}
)

// first returns the node that bootstraps the cluster.
func (t topology) first() string {
	for _, name := range []string{"s1", "n1", "a"} {
		if _, ok := t[name]; ok {
			return name
		}
	}
	return ""
}

// machines creates a fleet without starting its agents.
func (b *bench) machines(t topology) (*fleet.Fleet, error) {
	b.fleets++
	f, err := fleet.Open(fleet.Config{Dir: filepath.Join(b.dir, fmt.Sprint(b.fleets)), Program: b.program})
	if err != nil {
		return nil, err
	}
	for name := range t {
		if _, err := f.Node(name); err != nil {
			return nil, errors.Join(err, f.Close())
		}
	}
	return f, nil
}

// open creates a fleet and waits until all its nodes are ready.
func (b *bench) open(ctx context.Context, t topology) (*fleet.Fleet, error) {
	f, err := b.machines(t)
	if err != nil {
		return nil, err
	}
	err = f.Bootstrap(ctx, t, t.first())
	for _, n := range f.Nodes() {
		if err == nil {
			err = n.Ready(ctx)
		}
	}
	if err != nil {
		return nil, errors.Join(err, b.logsAsError(f), f.Close())
	}
	return f, nil
}

// logsAsError returns the tails of all logs as an error.
func (b *bench) logsAsError(f *fleet.Fleet) error { return errors.New(f.LogTails(10)) }
