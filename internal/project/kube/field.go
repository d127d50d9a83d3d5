// This file reads the fields of objects, and reports those that nothing has read.

package kube

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/lists"
	"github.com/cluster/cluster/internal/project/kube/manifest"
	"github.com/cluster/cluster/internal/text/lazy"
)

// reader tracks which fields a translation has read, and collects its problems. A field that it has
// neither read nor marked as harmless is reported, so that none can be ignored in silence.
type reader struct {
	visits   map[*manifest.Node]visit
	absent   map[*manifest.Node][]string // the keys that were looked for in vain, to correct misspelled ones
	problems []Problem
	reported map[Problem]bool
	accepted map[Ref]bool // see Result.Accepted
	jobID    string       // of the workload that is being translated
}

func newReader() *reader {
	return &reader{visits: map[*manifest.Node]visit{}, absent: map[*manifest.Node][]string{}, reported: map[Problem]bool{}, accepted: map[Ref]bool{}}
}

type visit uint8

const (
	unread   visit = iota
	entered        // its items are tracked separately
	consumed       // including its items
)

// field is a place in an object. Its methods return a default if it is missing or has the wrong type.
type field struct {
	*reader
	object *Object
	node   *manifest.Node // nil if it is missing
	path   string
	line   int // its own, or that of the closest parent
}

func (r *reader) root(o *Object) field {
	r.visits[o.Root] = max(r.visits[o.Root], entered)
	return field{reader: r, object: o, node: o.Root, line: o.Root.Line}
}

func (f field) child(n *manifest.Node, step string) field {
	f.node, f.path = n, strings.TrimPrefix(f.path+step, ".")
	if n != nil {
		f.line, f.visits[n] = cmp.Or(n.Line, f.line), max(f.visits[n], entered)
	}
	return f
}

func (f field) exists() bool { return f.node != nil && f.node.Type != manifest.Null }

// isSet reports whether the field has a value other than an empty one or false.
func (f field) isSet() bool { return !f.node.IsEmpty() && f.node.Text != "false" }

func (f field) has(want manifest.Type, description string) bool {
	if f.exists() && f.node.Type != want && !f.node.IsEmpty() {
		f.fail("expected %s: check the indentation and the dashes", description)
		f.ignore()
	}
	return f.exists() && f.node.Type == want
}

// get returns the field at a path of keys.
func (f field) get(path ...string) field {
	for _, key := range path {
		var n *manifest.Node
		if f.has(manifest.Map, "keys with values") {
			if n = f.node.Get(key); n == nil {
				f.absent[f.node] = append(f.absent[f.node], key)
			}
		}
		f = f.child(n, "."+key)
	}
	return f
}

// list returns the items of a list, except for null.
func (f field) list() (items []field) {
	if f.has(manifest.List, "a list") {
		for i, n := range f.node.Items {
			if item := f.child(n, "["+strconv.Itoa(i)+"]"); item.exists() {
				items = append(items, item)
			}
		}
	}
	return items
}

// entries returns the entries of a map, sorted by key.
func (f field) entries() (items []field) {
	if f.has(manifest.Map, "keys with values") {
		for _, n := range f.node.Items {
			items = append(items, f.child(n, fmt.Sprintf(".%.100s", n.Key)))
		}
	}
	lists.Sort(items, func(a, b field) int { return cmp.Compare(a.key(), b.key()) })
	return items
}

// key returns the key of an entry.
func (f field) key() string { return f.node.Key }

func (f field) str() string {
	if f.node != nil && len(f.node.Items) > 0 {
		f.fail("expected a single value")
		f.ignore()
	}
	return f.node.Str()
}

// required is str for a field that must not be empty.
func (f field) required() string {
	if f.node.IsEmpty() {
		f.fail("this field is required")
	}
	return f.str()
}

func (f field) strs() (all []string) {
	if f.has(manifest.List, "a list") {
		for i, n := range f.node.Items {
			all = append(all, f.child(n, "["+strconv.Itoa(i)+"]").str())
		}
	}
	return all
}

func (f field) strMap() map[string]string {
	all := map[string]string{}
	for _, entry := range f.entries() {
		all[entry.key()] = entry.str()
	}
	return all
}

// oneOf returns the value, which must be among the allowed ones. The first is the default.
func (f field) oneOf(allowed ...string) string {
	value := cmp.Or(f.str(), allowed[0])
	if !slices.Contains(allowed, value) {
		f.fail("unknown value %.60q: use one of %s", value, strings.Join(allowed, ", "))
		return allowed[0]
	}
	return value
}

// intIn returns a number in a range. As in kubectl, a leading zero means octal.
func (f field) intIn(fallback, least, most int) int {
	text := f.str()
	if text == "" {
		return fallback
	}
	n, err := strconv.ParseInt(text, 0, 32)
	if err != nil || int(n) < least || int(n) > most {
		f.fail("expected a whole number from %d to %d", least, most)
		return fallback
	}
	return int(n)
}

func (f field) int(fallback int) int { return f.intIn(fallback, 0, math.MaxInt32) }

// port returns 0 for a missing field.
func (f field) port() int { return f.intIn(0, 0, cluster.MaxPort) }

// isName reports whether a field that takes a port's number or name has a name.
func (f field) isName() bool { return strings.Trim(f.str(), "0123456789") != "" }

// share reads a number, or a percentage of total.
func (f field) share(fallback string, total int, round func(float64) float64) int {
	text, isPercentage := strings.CutSuffix(cmp.Or(f.str(), fallback), "%")
	n, err := strconv.ParseUint(text, 10, 16)
	if err != nil {
		f.fail("expected a whole number, or a percentage such as 25%%")
	}
	if isPercentage {
		return int(round(float64(n) * float64(total) / 100))
	}
	return int(n)
}

// boolOr also accepts the booleans of YAML 1.1, as kubectl does.
func (f field) boolOr(fallback bool) bool {
	switch strings.ToLower(f.str()) {
	case "":
		return fallback
	case "true", "yes", "on", "y":
		return true
	case "false", "no", "off", "n":
		return false
	}
	f.fail("expected true or false")
	return fallback
}

func (f field) bool() bool { return f.boolOr(false) }

// or returns other if the field is missing. Both count as read.
func (f field) or(other field) field {
	if f.exists() {
		other.ignore()
		return f
	}
	return other
}

// ignore marks the named entries, or else the whole field, as harmless or dealt with.
func (f field) ignore(keys ...string) {
	if len(keys) == 0 && f.node != nil {
		f.visits[f.node] = consumed
	}
	for _, key := range keys {
		f.get(key).ignore()
	}
}

// noEffect warns if the field is set to anything but one of the harmless values.
func (f field) noEffect(advice string, harmless ...string) {
	if f.ignore(); f.isSet() && !slices.Contains(harmless, f.node.Text) {
		f.warn("has no effect: %s", advice)
	}
}

func (f field) warn(format string, args ...any) { f.report(Warning, format, args...) }
func (f field) fail(format string, args ...any) { f.report(Invalid, format, args...) }

// report adds a problem. Of a stored object, it keeps only those that concern a workload's ability to run.
func (f field) report(severity Severity, format string, args ...any) {
	if severity == Unprotected && f.object.Accepted {
		severity, f.accepted[f.object.Ref] = Warning, true
	}
	if !f.object.Applied && (severity == Warning || severity != Unprotected && f.jobID == "") {
		return
	}
	p := Problem{Severity: severity, JobID: f.jobID, Position: f.object.Position(f.line),
		Key: strings.TrimSuffix(f.object.Ref.String()+": "+f.path, ": "), Text: fmt.Sprintf(format, args...)}
	if !f.object.Applied && severity == Unprotected && f.jobID == "" { // its route is denied, which is safe
		p.Severity = Warning
	}
	if !f.reported[p] {
		f.reported[p], f.problems = true, append(f.problems, p)
	}
}

var protectivePath = lazy.Regexp(`(?i)securityContext|runAs|readOnly|privilege|capabilities|seccomp|appArmor`)

var protectiveRouteField = lazy.Regexp(`(?i)middleware|filter|entryPoint|hostname|parentRef`)

// reportUnread reports the fields below f that have a value, and that nothing has read.
func (f field) reportUnread() {
	if f.visits[f.node] == consumed {
		return
	}
	for i, n := range f.node.Items {
		step := fmt.Sprintf(".%.100s", n.Key)
		if f.node.Type == manifest.List {
			step = "[" + strconv.Itoa(i) + "]"
		}
		wasRead := f.visits[n] != unread
		if !wasRead && n.IsEmpty() {
			continue
		}
		item := f.child(n, step)
		if wasRead {
			item.reportUnread()
			continue
		}
		advice, severity := "check its spelling and indentation, or remove it", Warning
		near := cluster.Nearest(n.Key, f.absent[f.node])
		if near != "" {
			advice = "did you mean " + near + "?"
		}
		if f.object.Kind == NetworkPolicy || protectivePath().MatchString(item.path) ||
			(f.object.Kind == Gateway || slices.Contains(RouteKinds(), f.object.Kind)) && protectiveRouteField().MatchString(n.Key+" "+near) {
			severity = Unprotected
		}
		item.report(severity, "unknown or misplaced field, which has no effect: %s", advice)
	}
}
