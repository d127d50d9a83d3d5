// Command testreport prints progress and a summary for `go test -json` on standard input, or one
// summary for the saved runs that its arguments name. It exits with 1 if the tests did not pass.
package main

import (
	"flag"
	"fmt"
	"io"
	"os"
	"time"

	"github.com/cluster/cluster/e2e/internal/testreport"
)

// statusInterval is how often a status line is printed while tests run.
const statusInterval = 30 * time.Second

func main() {
	var summary testreport.Summary
	flag.IntVar(&summary.Slowest, "slowest", 0, "list the `N` slowest tests")
	flag.IntVar(&summary.Excerpts, "excerpts", 0, "repeat the start and end of the output of up to `N` failed tests")
	flag.BoolVar(&summary.Strict, "strict", false, "fail if a test was skipped in every run")
	flag.Func("allow-skip", "with -strict, allow skip reasons that start with `PREFIX` (repeatable)", func(prefix string) error {
		summary.AllowedSkips = append(summary.AllowedSkips, prefix)
		return nil
	})
	flag.Parse()

	report, err := read(flag.Args())
	if err != nil {
		fmt.Fprintln(os.Stderr, "testreport:", err)
		os.Exit(2)
	}
	if !report.WriteSummary(os.Stdout, summary) {
		os.Exit(1)
	}
}

func read(files []string) (*testreport.Report, error) {
	if len(files) == 0 {
		return follow(os.Stdin)
	}
	report := testreport.New(io.Discard)
	for _, name := range files {
		file, err := os.Open(name)
		if err != nil {
			return nil, err
		}
		err = report.Read(file)
		file.Close()
		if err != nil {
			return nil, err
		}
	}
	return report, nil
}

// follow reads a run as it happens and prints its progress.
func follow(run io.Reader) (*testreport.Report, error) {
	report := testreport.New(os.Stdout)
	done := make(chan error)
	go func() { done <- report.Read(run) }()
	for status := time.Tick(statusInterval); ; {
		select {
		case err := <-done:
			return report, err
		case <-status:
			report.WriteStatus()
		}
	}
}
