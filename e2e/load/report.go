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
)

// Report is what became of the requests that have left.
type Report struct {
	Begun    time.Time
	Until    time.Time // when it was written
	Sent     int
	Answered int
	Failures []Failure
	Waits    [len(latencyBuckets) + 1]int // answers by how long they took: up to the limit of that index, and above all
	Longest  time.Duration                // that an answer took
	Slow     []time.Time                  // when requests left that took longer than slow
	Late     time.Duration                // by which a request left after its time at most: the generator was not given enough of the machine
	Download Download
}

// latencyBuckets divide answers by how long they took.
var latencyBuckets = [...]time.Duration{time.Millisecond, 3 * time.Millisecond, 10 * time.Millisecond, 30 * time.Millisecond, 100 * time.Millisecond,
	300 * time.Millisecond, time.Second, 3 * time.Second}

// slowThreshold is less than a connection takes that has to be tried a second time.
const slowThreshold = 900 * time.Millisecond

// Failure is a request that was not answered.
type Failure struct {
	Client    string    // what kind of client asked
	Sent      time.Time // when the request left
	After     time.Duration
	Connected time.Time // when the connection was made on which it was sent; zero: there was none
	Reason    string
}

// Download is the one that stays open.
type Download struct {
	From   string // which instance it comes from
	Bytes  int64
	Pause  time.Duration // the longest in which nothing came
	Failed string        // why it ended before its time, "" if it did not
}

// recorder keeps a report that is being made.
type recorder struct {
	mu     sync.Mutex
	report Report
}

func (r *recorder) change(f func(*Report)) {
	r.mu.Lock()
	defer r.mu.Unlock()
	f(&r.report)
}

// write puts the report into the file, whole or not at all.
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
	text, err := os.ReadFile(file)
	if err == nil {
		err = json.Unmarshal(text, &r)
	}
	return r, err
}

// Below is the time within which so much of the answers came, from 0 to 1; not ok: it is above all limits.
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
