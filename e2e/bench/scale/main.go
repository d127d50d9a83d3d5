// Command scale measures a cluster of thousands of nodes on one Linux host. `make bench-scale` runs
// it, and docs/reference/benchmarks.md has the results. It needs no privileges.
//
// The three servers are real: agents of the binary under test, with Raft on disk, on loopback. Jobs
// are services with default settings, so each has a deployment. They are submitted to the leader's
// HTTP API.
//
// The nodes are simulated, up to a thousand in each of several other processes. Each has its own
// key, certificate, loopback address and mutual-TLS connections, and uses the client code in
// server/link and server/api. Like a real agent, it joins with a token, registers, sends heartbeats
// to all servers, watches its allocations with a blocking query, and reports each as running and
// later as healthy.
//
// A simulated node differs from a real one in these ways:
//
//   - It runs no tasks. An allocation is running as soon as the node has received it.
//   - It takes no part in gossip and accepts no connections. The leader therefore waits 30 seconds
//     before it declares a silent node down, and the cost of gossip is not measured.
//   - It does not keep the blocking query for gossip keys, which is one more idle connection.
//   - The nodes of one process decode each job only once, and take turns at reading responses.
//
// Rows with the same number of nodes run in turn on one cluster. A row fails if a live node was
// ever declared down, or if the servers and the nodes disagree on what runs.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"os/signal"
	"slices"
	"strings"
	"syscall"
	"time"
)

// options are the settings of one run.
type options struct {
	program  string // the cluster binary
	rows     []row
	dir      string // parent of the data directories; "" is the default for temporary files
	profiles string // directory for profiles; "" records none
	timeout  time.Duration
	out      io.Writer
}

func main() {
	if config := os.Getenv(nodeProcessVariable); config != "" {
		os.Exit(runNodeProcess(config))
	}
	o, err := parseFlags(os.Args[1:], os.Stdout)
	if errors.Is(err, flag.ErrHelp) {
		return
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, "scale:", err)
		os.Exit(2)
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	err = run(ctx, o)
	stop()
	if err != nil {
		fmt.Fprintln(os.Stderr, "scale:", err)
		os.Exit(1)
	}
}

func parseFlags(args []string, out io.Writer) (options, error) {
	o := options{out: out}
	var size row
	flags := flag.NewFlagSet("scale", flag.ContinueOnError)
	flags.StringVar(&o.program, "bin", "bin/cluster", "the cluster `binary` to measure")
	names := flags.String("rows", "", "comma-separated `names` of the rows to run (default: all)")
	flags.IntVar(&size.nodes, "nodes", 0, "`number` of nodes (default: the row's)")
	flags.IntVar(&size.jobs, "jobs", 0, "`number` of jobs (default: the row's)")
	flags.IntVar(&size.count, "count", 0, "`number` of allocations per job (default: the row's)")
	flags.StringVar(&o.dir, "dir", "", "`directory` for the servers' data, on the disk to measure (default: $TMPDIR)")
	flags.StringVar(&o.profiles, "profiles", "", "write CPU and heap profiles, and the servers' logs, to this `directory`")
	flags.DurationVar(&o.timeout, "timeout", 10*time.Minute, "time limit for starting a cluster, and for each row")
	flags.Usage = func() {
		w := flags.Output()
		fmt.Fprint(w, "Measure three real servers with thousands of simulated nodes.\n\nRows:\n")
		for _, r := range allRows {
			fmt.Fprintf(w, "  %-8s %s\n", r.name, r.describe())
		}
		fmt.Fprint(w, "\nExample:\n  make bench-scale FLAGS='-rows full,loss -nodes 500 -jobs 100 -profiles /tmp/profiles'\n")
		fmt.Fprint(w, "  go tool pprof -top /tmp/profiles/full-leader-cpu-*.pprof\n\nFlags:\n")
		flags.PrintDefaults()
	}
	if err := flags.Parse(args); err != nil {
		return o, err
	}
	if flags.NArg() > 0 {
		return o, fmt.Errorf("unexpected argument %q: select rows with -rows", flags.Arg(0))
	}
	var err error
	o.rows, err = selectRows(strings.FieldsFunc(*names, func(c rune) bool { return c == ',' }), size)
	return o, err
}

// run measures the rows, on a new cluster for each number of nodes.
func run(ctx context.Context, o options) error {
	for rest := o.rows; len(rest) > 0; {
		n := slices.IndexFunc(rest, func(r row) bool { return r.nodes != rest[0].nodes })
		if n < 0 {
			n = len(rest)
		}
		if err := runOnOneCluster(ctx, o, rest[:n]); err != nil {
			return err
		}
		rest = rest[n:]
	}
	return nil
}

func runOnOneCluster(ctx context.Context, o options, rows []row) error {
	c := &testCluster{options: o, size: rows[0].nodes, capacity: nodeCapacity(rows), jobs: map[string]int{}}
	defer c.stop()
	start := time.Now()
	if err := c.withTimeout(ctx, c.start); err != nil {
		return fmt.Errorf("start a cluster of %d nodes: %w%s", c.size, err, c.logTails())
	}
	fmt.Fprintf(o.out, "3 servers and %d nodes with capacity for %d allocations each, started in %.1f s\n", c.size, c.capacity, time.Since(start).Seconds())
	for _, r := range rows {
		if err := c.withTimeout(ctx, func(ctx context.Context) error { return c.runRow(ctx, r) }); err != nil {
			return fmt.Errorf("row %s: %w%s", r.name, err, c.logTails())
		}
	}
	return nil
}
