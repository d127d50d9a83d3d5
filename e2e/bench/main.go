// Command bench measures the built program from outside: how soon it takes work, what it costs idle and with many
// tasks, how soon a task runs, what its binary is made of. It prints figures and judges none; `make bench` runs it and
// docs/reference/benchmarks.md keeps what it found.
package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"
)

// bench is one run: the program under test, and a directory for its data.
type bench struct {
	program string // absolute path of the program under test
	dir     string
	idle    time.Duration // how long the idle node is watched
	settle  time.Duration // how long a node is left alone before it counts as idle
	runs    int           // of measurements that start an agent
	jobs    int           // of measurements that start a job
	rounds  int           // of measurements beside another program
}

// rows are the measurements by name, in the order in which they run.
var rows = []struct {
	name string
	run  func(*bench, context.Context) error
}{
	{"size", (*bench).size},
	{"start", (*bench).start},
	{"latency", (*bench).latency},
	{"supplies", (*bench).templateLatency},
	{"tasks", (*bench).tasks},
	{"containers", (*bench).containers},
	{"checks", (*bench).checks},
	{"follow", (*bench).follow},
	{"idle", (*bench).idleNode},
	{"pages", (*bench).pages},
	{"dns", (*bench).dns},
	{"beside", (*bench).compareWithNomad},
	{"move", (*bench).move},
}

func main() {
	if len(os.Args) == 3 && os.Args[1] == "stamp" {
		stamp(os.Args[2])
		return
	}
	if len(os.Args) == 2 && os.Args[1] == "rest" { // a task that does nothing
		wait(1000 * time.Hour)
		return
	}
	if err := perform(os.Args[1:]); err != nil {
		fmt.Fprintln(os.Stderr, "bench:", err)
		os.Exit(1)
	}
}

// perform measures rows or, as a part of one that it started itself, does that part's work.
func perform(args []string) error {
	if len(args) == 1 && args[0] == "line" {
		return measureLink()
	}
	if len(args) == 1 && args[0] == "write" {
		return write(os.Stdout)
	}
	return run(args)
}

// run measures the named rows, or all.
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
	// A copy of our own: pages of the program that another agent maps too would count by half.
	b.program = filepath.Join(b.dir, "cluster")
	if err := install(env("CLUSTER_BIN", "bin/cluster"), b.program); err != nil {
		return err
	}
	for _, row := range rows {
		if len(names) > 0 && !slices.Contains(names, row.name) {
			continue
		}
		before := loadAverage()
		if err := row.run(b, context.Background()); err != nil {
			return fmt.Errorf("measure %s: %w", row.name, err)
		}
		fmt.Printf("  (load average %s before, %s after)\n", before, loadAverage())
	}
	return nil
}

// install copies a program piece by piece, as cp and downloads do: of what was written at once the kernel maps all when a part is used.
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

// loadAverage is the machine's load average over one minute, without which no figure means anything.
func loadAverage() string {
	text, err := os.ReadFile("/proc/loadavg")
	if err != nil {
		return "?"
	}
	first, _, _ := strings.Cut(string(text), " ")
	return first
}

// summarize says how durations are spread.
func summarize(all []time.Duration) string {
	all = slices.Sorted(slices.Values(all))
	at := func(q float64) time.Duration {
		return all[int(q*float64(len(all)-1)+0.5)].Round(10 * time.Microsecond)
	}
	return fmt.Sprintf("median %v, p95 %v, least %v, most %v of %d", at(0.5), at(0.95), at(0), at(1), len(all))
}

// wait does nothing for d.
func wait(d time.Duration) { <-time.After(d) }
