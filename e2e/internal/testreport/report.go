// Package testreport summarizes the output of `go test -json`: progress, failures, skipped tests
// and the slowest tests.
package testreport

import (
	"bufio"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"regexp"
	"slices"
	"strings"
	"sync"
)

const (
	module = "github.com/cluster/cluster"
	// maxOutput is how many bytes of a test's output are kept, counted from the end.
	maxOutput = 200_000
)

// event is one line of `go test -json`; see `go doc cmd/test2json`.
type event struct {
	Action, Package, Test, Output string
	Elapsed                       float64 // seconds
}

// testID names a test, or with an empty name the package itself.
type testID struct{ pkg, name string }

func (id testID) String() string { return strings.TrimSpace(id.pkg + " " + id.name) }

// result is the outcome of a test over all its runs.
type result struct {
	passed, failed bool
	skipReason     string  // of the last skipped run
	seconds        float64 // of the longest run
	excerpt        string  // of the output of the last failed run
}

func (r result) skipped() bool { return !r.passed && !r.failed }

// activeTest is a test or package that has started and not finished.
type activeTest struct {
	output []byte
	paused bool // waiting for a parallel slot
}

// Report collects the results of one or more runs. A test that one run skipped and another
// passed counts as passed; a test that any run failed counts as failed. It is safe for
// concurrent use.
type Report struct {
	// Verbose also writes the output of running tests to the progress output. Set it before Read.
	Verbose  bool
	progress io.Writer

	mu       sync.Mutex // guards the fields below and writes to progress
	results  map[testID]result
	active   map[testID]*activeTest
	tested   map[string]bool // running packages of which a test has finished
	packages int             // finished
	broken   []string        // packages that failed or did not finish
}

// New returns an empty report that writes a line per finished package, and the output of each
// failed test, to progress.
func New(progress io.Writer) *Report {
	return &Report{progress: progress, results: map[testID]result{}, active: map[testID]*activeTest{}, tested: map[string]bool{}}
}

// Read adds one run to the report. Lines that are not events are copied to the progress output.
// Tests that are still running at the end of the input count as failed.
func (r *Report) Read(run io.Reader) error {
	lines := bufio.NewReader(run)
	for {
		line, err := lines.ReadBytes('\n')
		var e event
		if json.Unmarshal(line, &e) != nil || e.Action == "" {
			e = event{Action: "build-output", Output: string(line)}
		}
		r.mu.Lock()
		r.addLocked(e)
		r.mu.Unlock()
		if errors.Is(err, io.EOF) {
			break
		}
		if err != nil {
			return fmt.Errorf("read test events: %w", err)
		}
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, id := range r.activeLocked() {
		if r.active[id] != nil {
			r.finishPackageLocked(id.pkg, event{Action: "fail"})
		}
	}
	return nil
}

func (r *Report) addLocked(e event) {
	id := testID{strings.TrimPrefix(strings.TrimPrefix(e.Package, module), "/"), e.Test}
	id.pkg = cmp.Or(id.pkg, ".")
	switch e.Action {
	case "build-output":
		fmt.Fprint(r.progress, e.Output)
	case "start", "run", "cont", "pause":
		r.trackLocked(id).paused = e.Action == "pause"
	case "output":
		if r.Verbose {
			fmt.Fprint(r.progress, e.Output)
		}
		if r.active[id] == nil { // a benchmark, or a test that has finished
			id.name = ""
		}
		if !strings.HasPrefix(e.Output, "=== ") {
			test := r.trackLocked(id)
			test.output = append(test.output, e.Output...)
			test.output = test.output[max(0, len(test.output)-maxOutput):]
		}
	case "pass", "fail", "skip":
		if id.name == "" {
			r.finishPackageLocked(id.pkg, e)
		} else {
			r.finishTestLocked(id, e)
		}
	}
}

func (r *Report) trackLocked(id testID) *activeTest {
	if r.active[id] == nil {
		r.active[id] = &activeTest{}
	}
	return r.active[id]
}

func (r *Report) activeLocked() []testID { return slices.SortedFunc(maps.Keys(r.active), compareIDs) }

func compareIDs(a, b testID) int { return strings.Compare(a.String(), b.String()) }

func (r *Report) finishTestLocked(id testID, e event) {
	output := r.trackLocked(id).output
	delete(r.active, id)
	res := r.results[id]
	res.seconds = max(res.seconds, e.Elapsed)
	switch e.Action {
	case "pass":
		res.passed = true
	case "skip":
		res.skipReason = skipReason(string(output))
	case "fail":
		res.failed, res.excerpt = true, excerpt(string(output))
		fmt.Fprintf(r.progress, "=== FAIL: %s\n%s", id, output)
	}
	r.results[id], r.tested[id.pkg] = res, true
}

func (r *Report) finishPackageLocked(pkg string, e event) {
	for _, id := range r.activeLocked() {
		if id.pkg != pkg || id.name == "" {
			continue
		}
		if e.Action == "fail" && !r.active[id].paused { // a panic or timeout interrupted it
			r.finishTestLocked(id, event{Action: "fail"})
		}
		delete(r.active, id)
	}
	id := testID{pkg: pkg}
	output := r.trackLocked(id).output
	delete(r.active, id)
	if e.Action == "pass" && !r.tested[pkg] && !strings.Contains(string(output), "no tests to run") {
		e.Action, output = "fail", append(output, "TestMain returned without running the tests\n"...)
	}
	delete(r.tested, pkg)
	switch e.Action {
	case "pass":
		r.packages++
		took := fmt.Sprintf("%6.1fs", e.Elapsed)
		if strings.HasSuffix(string(output), "\t(cached)\n") {
			took = " cached"
		}
		fmt.Fprintf(r.progress, "ok    %-28s %s\n", pkg, took)
	case "fail":
		r.packages++
		r.broken = append(r.broken, pkg)
		fmt.Fprintf(r.progress, "%sFAIL  %-28s %6.1fs\n", output, pkg, e.Elapsed)
	}
}

// logMessage matches the first line of a test's message, and captures the file name and the text.
var logMessage = regexp.MustCompile(`(?m)^    (\S+\.go):\d+: (.+)`)

// skipReason returns the first line of the last message in a skipped test's output.
func skipReason(output string) string {
	for _, message := range slices.Backward(logMessage.FindAllStringSubmatch(output, -1)) {
		if message[1] != "testscript.go" { // which logs the script's transcript after the skip
			return message[2]
		}
	}
	return "no reason given"
}

// WriteStatus writes a line with the counts so far and the packages that are running.
func (r *Report) WriteStatus() {
	r.mu.Lock()
	defer r.mu.Unlock()
	var running []string
	for _, id := range r.activeLocked() {
		if id.name == "" {
			running = append(running, id.pkg)
		}
	}
	if len(running) == 0 {
		running = []string{"the compiler"}
	}
	fmt.Fprintf(r.progress, "...   %d tests and %d packages finished; running %s\n",
		len(r.results), r.packages, strings.Join(running, ", "))
}
