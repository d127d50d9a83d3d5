package load

import (
	"cmp"
	"encoding/json"
	"fmt"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/cluster/cluster/internal/files/atomicfile"
)

// Report holds the outcomes of the requests sent so far.
type Report struct {
	Begun    time.Time
	Until    time.Time // when it was written
	Sent     int
	Answered int
	Failures []Failure
	Waits    [len(latencyBuckets) + 1]int // latency histogram over latencyBuckets, plus an overflow bucket
	Longest  time.Duration                // highest latency
	Slow     []time.Time                  // send times of requests that took longer than slowThreshold
	Late     time.Duration                // highest delay in sending a request, caused by lack of CPU
	Download Download
}

// latencyBuckets are the upper bounds of the latency histogram.
var latencyBuckets = [...]time.Duration{time.Millisecond, 3 * time.Millisecond, 10 * time.Millisecond, 30 * time.Millisecond, 100 * time.Millisecond,
	300 * time.Millisecond, time.Second, 3 * time.Second}

// slowThreshold is just below the time that a connection takes if its SYN is retransmitted.
const slowThreshold = 900 * time.Millisecond

// Failure is a failed request.
type Failure struct {
	Client    string    // kind of client
	Sent      time.Time // when the request was sent
	After     time.Duration
	Connected time.Time // when its connection was established; zero if it never was
	Reason    string
}

// Download is the state of the long-running download.
type Download struct {
	From   string // the allocation that serves it
	Bytes  int64
	Pause  time.Duration // longest gap without data
	Failed string        // why it ended early, or ""
}

// recorder guards a report in progress.
type recorder struct {
	mu     sync.Mutex
	report Report
}

func (r *recorder) change(f func(*Report)) {
	r.mu.Lock()
	defer r.mu.Unlock()
	f(&r.report)
}

// write atomically writes the report to a file.
func (r *recorder) write(file string) error {
	r.mu.Lock()
	r.report.Until = time.Now()
	text, err := json.Marshal(r.report)
	r.mu.Unlock()
	if err == nil {
		err = os.WriteFile(file+".new", text, 0o644)
	}
	if err != nil {
		return err
	}
	return os.Rename(file+".new", file)
}

// Read reads the report that a generator writes.
func Read(file string) (r Report, err error) {
	err = atomicfile.ReadJSON(file, &r)
	return r, err
}

// Below returns the latency bucket that contains the quantile part. ok is false for the overflow
// bucket.
func (r *Report) Below(part float64) (limit time.Duration, ok bool) {
	sum := 0
	for i, n := range r.Waits {
		if sum += n; float64(sum) >= part*float64(r.Answered) && i < len(latencyBuckets) {
			return latencyBuckets[i], true
		}
	}
	return 0, false
}

// Reasons counts failures by client and reason, the most frequent first.
func Reasons(all []Failure) string {
	counts := map[string]int{}
	for _, f := range all {
		counts[f.Client+": "+f.Reason]++
	}
	var lines []string
	for reason, n := range counts {
		lines = append(lines, fmt.Sprintf("%6d × %s\n", n, reason))
	}
	slices.SortFunc(lines, func(a, b string) int { return -cmp.Compare(a, b) })
	return strings.Join(lines, "")
}
