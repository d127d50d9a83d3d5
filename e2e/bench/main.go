// Command bench runs black-box benchmarks of the binary: startup time, idle cost, overhead per
// task, task start latency and binary size. It prints results without judging them. `make bench`
// runs it, and docs/reference/benchmarks.md has the results.
package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"
)

// bench holds the settings of one run.
type bench struct {
	program string // absolute path of the binary under test
	dir     string
	idle    time.Duration // duration of the idle measurement
	settle  time.Duration // how long a node settles before it counts as idle
	runs    int           // repetitions of measurements that start an agent
	jobs    int           // repetitions of measurements that start a job
	rounds  int           // repetitions of comparisons with another program
}

// row is a named measurement that prints its results.
type row struct {
	name string
	run  func(*bench, context.Context) error
}

// rows are the measurements in the order in which they run. comparableRows follow them.
var rows = []row{
	{"size", (*bench).size},
	{"start", (*bench).start},
	{"latency", (*bench).latency},
	{"templates", (*bench).templateLatency},
	{"tasks", (*bench).tasks},
	{"containers", (*bench).containers},
	{"build", (*bench).imageBuild},
	{"contexts", (*bench).buildContexts},
	{"checks", (*bench).checks},
	{"follow", (*bench).follow},
	{"idle", (*bench).idleNode},
	{"pages", (*bench).pages},
	isolatedRow("projects", (*bench).projects),
	isolatedRow("agents", (*bench).agents),
	isolatedRow("docker", (*bench).compareWithDocker),
	{"dns", (*bench).dns},
	{"nomad", (*bench).compareWithNomad},
	{"move", (*bench).move},
	{"backup", (*bench).backup},
}

// isolatedRow returns a row that runs in new network and PID namespaces, where it can use any port and leaves
// no process behind. It needs root, ip and unshare.
func isolatedRow(name string, run func(*bench, context.Context) error) row {
	return row{name, func(b *bench, ctx context.Context) error {
		if os.Getenv("BENCH_ISOLATED") != "" {
			return run(b, ctx)
		}
		self, err := os.Executable()
		if err != nil {
			return err
		}
		inner := exec.CommandContext(ctx, "unshare", "--net", "--pid", "--fork", "--mount-proc", "--kill-child",
			"sh", "-ec", `ip link set lo up; "$0" "$1"; exit`, self, name)
		inner.Env, inner.Stdout, inner.Stderr = append(os.Environ(), "BENCH_ISOLATED=1"), os.Stdout, os.Stderr
		return inner.Run()
	}}
}

func main() {
	if len(os.Args) == 3 && os.Args[1] == "stamp" {
		stamp(os.Args[2])
		return
	}
	if len(os.Args) == 2 && os.Args[1] == "rest" { // an idle task
		wait(1000 * time.Hour)
		return
	}
	if err := perform(os.Args[1:]); err != nil {
		fmt.Fprintln(os.Stderr, "bench:", err)
		os.Exit(1)
	}
}

// perform runs the named rows, or acts as a helper process that a row has started.
func perform(args []string) error {
	if len(args) == 1 && args[0] == "line" {
		return measureLink()
	}
	if len(args) == 1 && args[0] == "write" {
		return write(os.Stdout)
	}
	if len(args) == 2 && args[0] == "beacon" {
		return sendBeacons(args[1])
	}
	if len(args) == 2 && args[0] == "request" {
		took, err := timeRequest(args[1])
		fmt.Println(took)
		return err
	}
	return run(args)
}

// run measures the named rows, or all. With "compare REVISION BINARY" before the names, it compares
// the binary under test with that one.
func run(names []string) error {
	b := &bench{idle: time.Minute, settle: 10 * time.Second, runs: 20, jobs: 100, rounds: 5}
	err := errors.Join(duration("BENCH_IDLE", &b.idle), duration("BENCH_SETTLE", &b.settle), number("BENCH_RUNS", &b.runs), number("BENCH_JOBS", &b.jobs), number("BENCH_ROUNDS", &b.rounds))
	if err != nil {
		return err
	}
	if b.dir, err = os.MkdirTemp(os.Getenv("BENCH_DIR"), "cluster-bench-"); err != nil {
		return err
	}
	defer os.RemoveAll(b.dir)
	// Use a private copy: PSS halves the pages of a binary that another agent also maps.
	b.program = filepath.Join(b.dir, "cluster")
	if err := install(env("CLUSTER_BIN", "bin/cluster"), b.program); err != nil {
		return err
	}
	if len(names) > 3 && names[0] == "compare" {
		return b.compare(context.Background(), names[1], names[2], names[3:])
	}
	all := slices.Clone(rows)
	for _, r := range comparableRows {
		all = append(all, row{r.name, r.print})
	}
	for _, row := range all {
		if len(names) > 0 && !slices.Contains(names, row.name) {
			continue
		}
		before := loadAverage()
		if err := row.run(b, context.Background()); err != nil {
			return fmt.Errorf("measure %s: %w", row.name, err)
		}
		if os.Getenv("BENCH_ISOLATED") == "" { // otherwise the parent process prints it
			fmt.Printf("  (load average %s before, %s after)\n", before, loadAverage())
		}
	}
	return nil
}

// install copies a binary in small writes, like cp or a download. After one large write, the kernel
// would map the whole file on first use.
func install(from, to string) error {
	source, err := os.Open(from)
	if err != nil {
		return err
	}
	defer source.Close()
	program, err := os.OpenFile(to, os.O_CREATE|os.O_WRONLY, 0o755)
	if err != nil {
		return err
	}
	_, err = io.Copy(program, source)
	return errors.Join(err, program.Close())
}

func env(name, otherwise string) string {
	if value := os.Getenv(name); value != "" {
		return value
	}
	return otherwise
}

func duration(name string, d *time.Duration) (err error) {
	if text := os.Getenv(name); text != "" {
		if *d, err = time.ParseDuration(text); err != nil {
			return fmt.Errorf("read %s: %w", name, err)
		}
	}
	return nil
}

func number(name string, n *int) (err error) {
	if text := os.Getenv(name); text != "" {
		if *n, err = strconv.Atoi(text); err != nil || *n < 1 {
			return fmt.Errorf("read %s: want a number above 0, not %q", name, text)
		}
	}
	return nil
}

// loadAverage returns the one-minute load average, which is needed to interpret any result.
func loadAverage() string {
	text, err := os.ReadFile("/proc/loadavg")
	if err != nil {
		return "?"
	}
	first, _, _ := strings.Cut(string(text), " ")
	return first
}

// summarize formats the median, 95th percentile and range of the durations.
func summarize(all []time.Duration) string {
	all = slices.Sorted(slices.Values(all))
	at := func(q float64) time.Duration {
		return all[int(q*float64(len(all)-1)+0.5)].Round(10 * time.Microsecond)
	}
	return fmt.Sprintf("median %v, p95 %v, min %v, max %v of %d", at(0.5), at(0.95), at(0), at(1), len(all))
}

// wait sleeps for d.
func wait(d time.Duration) { <-time.After(d) }
