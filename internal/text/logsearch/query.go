// Package logsearch has what clients, servers and nodes share in a search of task logs: the query,
// the results and their wire format. A server sends the query to every node, each node filters its
// own logs, and the server merges the lines by time. All times are Unix nanoseconds.
package logsearch

import (
	"net/url"
	"regexp/syntax"
	"slices"
	"strconv"
	"strings"

	"github.com/cluster/cluster/cluster"
)

// Query selects log lines in one namespace. It needs Jobs or Project, and a line must match every
// field that is set.
type Query struct {
	// Jobs has exact IDs, also of jobs that no longer exist. A periodic or parameterized job
	// includes its launches.
	Jobs []string
	// Project is the value of the jobs' meta key cluster.MetaComposeProject.
	Project     string
	Group, Task string
	Alloc       cluster.ID
	AllocPrefix string // of the ID, which is all that the name of a pod has
	Stream      string // "stdout" or "stderr"
	// Since is inclusive and Until exclusive; 0 leaves that end open. Lines without a time match
	// if their allocation ran in the range.
	Since, Until int64
	Grep         string // a regular expression in RE2 syntax, matched against each line
	// Tail selects only the last lines; 0 selects all. Many lines can have the same time. To page
	// backwards, set Until to the time of the oldest line so far plus 1, add the number of lines
	// that you have with that time to Tail, and drop that many from the end of the result.
	Tail int
	// TailEach applies Tail to each stream of each replica's tasks, instead of to all lines.
	TailEach bool
	// Positions requests a Position for each log that is not archived. An incomplete last line is
	// left out if the log can still grow.
	Positions bool
}

// The limits of a regular expression, which every node compiles. Counted repetition multiplies the
// instructions, and a search's time per byte and memory per DFA state grow with them.
const maxGrepBytes, maxGrepInstructions = 1024, 2500

// Values encodes the query as URL parameters.
func (q Query) Values() url.Values {
	v := url.Values{"job": slices.Clone(q.Jobs)}
	for name, text := range q.textParams() {
		if *text != "" {
			v.Set(name, *text)
		}
	}
	for name, n := range map[string]int64{"since": q.Since, "until": q.Until, "tail": int64(q.Tail)} {
		if n != 0 {
			v.Set(name, strconv.FormatInt(n, 10))
		}
	}
	for name, on := range q.boolParams() {
		if *on {
			v.Set(name, "true")
		}
	}
	if !q.Alloc.IsZero() {
		v.Set("alloc", q.Alloc.String())
	}
	return v
}

func (q *Query) textParams() map[string]*string {
	return map[string]*string{"project": &q.Project, "alloc_prefix": &q.AllocPrefix, "group": &q.Group, "task": &q.Task, "type": &q.Stream, "grep": &q.Grep}
}

func (q *Query) boolParams() map[string]*bool {
	return map[string]*bool{"tail_each": &q.TailEach, "positions": &q.Positions}
}

// ParseQuery decodes and validates URL parameters. Its errors have cluster.CodeInvalid.
func ParseQuery(v url.Values) (q Query, err error) {
	q.Jobs = v["job"]
	for name, into := range q.textParams() {
		*into = v.Get(name)
	}
	var tail int64
	for name, into := range map[string]*int64{"since": &q.Since, "until": &q.Until, "tail": &tail} {
		if text := v.Get(name); text != "" {
			if *into, err = strconv.ParseInt(text, 10, 64); err != nil || *into < 0 {
				return q, invalid("parameter %s must be a non-negative number, not %.40q; times are in Unix nanoseconds", name, text)
			}
		}
	}
	q.Tail = int(min(tail, 1<<31-1))
	for name, into := range q.boolParams() {
		if text := v.Get(name); text != "" {
			if *into, err = strconv.ParseBool(text); err != nil {
				return q, invalid("parameter %s must be true or false, not %.40q", name, text)
			}
		}
	}
	if text := v.Get("alloc"); text != "" {
		if q.Alloc, err = cluster.ParseID(text); err != nil {
			return q, invalid("parameter alloc must be a whole allocation ID, not %.40q", text)
		}
	}
	return q, q.validate()
}

func (q Query) validate() error {
	switch {
	case len(q.Jobs) == 0 && q.Project == "", slices.Contains(q.Jobs, ""):
		return invalid("specify a job or a project")
	case q.Stream != "" && q.Stream != "stdout" && q.Stream != "stderr":
		return invalid("parameter type must be stdout or stderr, not %.40q", q.Stream)
	case q.Until != 0 && q.Since > q.Until:
		return invalid("since is later than until: swap them")
	case len(q.Grep) > maxGrepBytes:
		return invalid("the regular expression is longer than %d bytes", maxGrepBytes)
	}
	parsed, err := syntax.Parse(q.Grep, syntax.Perl)
	if err != nil {
		return invalid("%v; put a backslash before a special character to search for it", err)
	}
	if program, err := syntax.Compile(parsed.Simplify()); err != nil || len(program.Inst) > maxGrepInstructions {
		return invalid("the regular expression is too complex: use * or + instead of large counts such as {1000}")
	}
	return nil
}

func invalid(format string, args ...any) error {
	return cluster.Errorf(cluster.CodeInvalid, "search logs: "+format, args...)
}

// Overlaps reports whether any time from first to last, inclusive, is in the query's range.
func (q Query) Overlaps(first, last int64) bool {
	return last >= q.Since && (q.Until == 0 || first < q.Until)
}

// Selects reports whether the query selects a log.
func (q Query) Selects(s *Source) bool {
	is := func(wanted, value string) bool { return wanted == "" || wanted == value }
	return (len(q.Jobs) == 0 || slices.Contains(q.Jobs, s.Job) || slices.Contains(q.Jobs, s.Service())) &&
		is(q.Project, s.Project) && is(q.Group, s.Group) && is(q.Task, s.Task) && is(q.Stream, s.Stream) &&
		(q.Alloc.IsZero() || q.Alloc == s.AllocID) && (q.AllocPrefix == "" || strings.HasPrefix(s.AllocID.String(), q.AllocPrefix))
}
