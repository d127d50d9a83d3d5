// Command testreport runs tests and prints their progress and a summary, or prints one summary for
// saved runs. It exits with 1 if the tests did not pass, or if a -run pattern matched no test.
//
//	testreport [FLAG…] go test ARG…
//	testreport [FLAG…] FILE…
package main

import (
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"os/exec"
	"slices"
	"time"

	"github.com/cluster/cluster/e2e/internal/testreport"
	"github.com/cluster/cluster/internal/testhost"
)

// statusInterval is how often a status line is printed while tests run.
const statusInterval = 30 * time.Second

func main() {
	var summary testreport.Summary
	events := flag.String("events", os.DevNull, "save the JSON output of go test in `FILE`")
	flag.IntVar(&summary.Slowest, "slowest", 0, "list the `N` slowest tests")
	flag.IntVar(&summary.Excerpts, "excerpts", 0, "repeat the start and end of the output of up to `N` failed tests")
	flag.BoolVar(&summary.WithoutSlow, "without-slow", os.Getenv(testhost.SkipSlowEnv) != "", "do not count slow tests as skipped")
	flag.Func("expected-skips", "fail if a test was skipped in every run, unless `FILE` lists it (repeatable)", func(path string) error {
		tests, err := testreport.ReadList(path)
		summary.Strict, summary.ExpectedSkips = true, append(summary.ExpectedSkips, tests...)
		return err
	})
	flag.Func("failed-stage", "count the stage `NAME` as a failure (repeatable)", func(name string) error {
		summary.OtherFailures = append(summary.OtherFailures, "stage "+name)
		return nil
	})
	flag.Parse()

	var report *testreport.Report
	var err error
	if flag.Arg(0) == "go" && flag.Arg(1) == "test" {
		summary.Run = testreport.RunPattern(flag.Args())
		report, err = goTest(flag.Args()[2:], *events)
	} else {
		report, err = readFiles(flag.Args())
	}
	if _, exited := errors.AsType[*exec.ExitError](err); err != nil && !exited {
		fmt.Fprintln(os.Stderr, "testreport:", err)
		os.Exit(2)
	}
	if !report.WriteSummary(os.Stdout, summary) || err != nil {
		os.Exit(1)
	}
}

func readFiles(files []string) (*testreport.Report, error) {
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

// goTest runs `go test` and prints its progress. With an *exec.ExitError, the report is valid.
func goTest(args []string, eventsPath string) (*testreport.Report, error) {
	events, err := os.Create(eventsPath)
	if err != nil {
		return nil, err
	}
	defer events.Close()
	cmd := exec.Command("go", append([]string{"test", "-json"}, args...)...)
	output, err := cmd.StdoutPipe()
	if err != nil {
		return nil, err
	}
	cmd.Stderr = cmd.Stdout
	if err := cmd.Start(); err != nil {
		return nil, err
	}
	report := testreport.New(os.Stdout)
	report.Verbose = slices.Contains(args, "-v")
	done := make(chan error)
	go func() { done <- report.Read(io.TeeReader(output, events)) }()
	for status := time.Tick(statusInterval); ; {
		select {
		case err := <-done:
			if err != nil {
				return nil, errors.Join(err, cmd.Process.Kill())
			}
			return report, cmd.Wait()
		case <-status:
			report.WriteStatus()
		}
	}
}
