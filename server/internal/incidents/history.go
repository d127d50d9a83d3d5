// This file stores the history, and keeps it within its limits.

package incidents

import (
	"cmp"
	"encoding/json"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/lists"
	"github.com/cluster/cluster/internal/timeutil"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/internal/metakey"
	"github.com/cluster/cluster/server/state"
)

const (
	retention    = 30 * 24 * time.Hour // after an incident's end
	maxIncidents = 1000
	maxOpen      = maxIncidents / 2 // further incidents are recorded as others end
)

// The keys of the history.
const (
	recordPrefix     = metakey.IncidentPrefix + "list/" // + ID: record
	lastSeenPrefix   = metakey.IncidentPrefix + "seen/" // + name: see history.lastSeen
	completeSinceKey = metakey.IncidentPrefix + "since" // history.completeSince
)

// record is a stored incident. Its times are in UTC, so that records can be compared with ==.
type record struct {
	api.Incident
	Series string    // the same for incidents that are merged if they are close in time
	Last   time.Time // of the newest occurrence that Count includes
	// NamespaceIndex is the CreateIndex of its namespace. A later namespace of that name has other users.
	NamespaceIndex uint64 `json:",omitempty"`
}

func (r *record) isOpen() bool { return r.End.IsZero() }

// namespaceIndex returns the NamespaceIndex for a namespace, and false if that does not exist.
func namespaceIndex(sn *state.Snapshot, name string) (uint64, bool) {
	if name == "" || name == cluster.DefaultNamespace { // which cannot be deleted
		return 0, true
	}
	if ns := sn.Namespace(name); ns != nil {
		return ns.CreateIndex, true
	}
	return 0, false
}

// dropDeletedNamespaces deletes the incidents whose namespace was deleted, even if it exists again.
func (h history) dropDeletedNamespaces(sn *state.Snapshot) {
	maps.DeleteFunc(h.records, func(_ string, r record) bool {
		index, exists := namespaceIndex(sn, r.Namespace)
		return !exists || index != r.NamespaceIndex
	})
}

// correctFutureTimes replaces the times that a clock which was ahead has recorded. Their incidents would be
// in every list until then, and take in all later occurrences.
func (h *history) correctFutureTimes(now time.Time) {
	correct := func(t time.Time) time.Time {
		if timeutil.IsFromTheFuture(t, now) {
			return now
		}
		return t
	}
	for id, r := range h.records {
		r.Start, r.Last, r.End = correct(r.Start), correct(r.Last), correct(r.End)
		if r.Last = later(r.Last, r.Start); !r.isOpen() {
			r.End = later(r.End, r.Last)
		}
		h.records[id] = r
	}
	h.completeSince = correct(h.completeSince)
}

// history is the decoded form of the keys.
type history struct {
	records map[string]record // by ID
	// lastSeen has the values whose change is an incident, such as the version of each node.
	lastSeen      map[string]string
	completeSince time.Time // zero until recording begins
}

// readRecords leaves out what it cannot decode.
func readRecords(sn *state.Snapshot) history {
	h := history{records: map[string]record{}}
	for _, text := range sn.Metas(recordPrefix) {
		var r record
		if json.Unmarshal(text, &r) == nil {
			h.records[r.ID] = r
		}
	}
	_ = json.Unmarshal(sn.Meta(completeSinceKey), &h.completeSince) // the key is missing until recording begins
	return h
}

func readHistory(sn *state.Snapshot) history {
	h := readRecords(sn)
	h.lastSeen = map[string]string{}
	for key, value := range sn.Metas(lastSeenPrefix) {
		h.lastSeen[strings.TrimPrefix(key, lastSeenPrefix)] = string(value)
	}
	return h
}

// swapsTo returns the changes that replace h with next.
func (h history) swapsTo(next history, sn *state.Snapshot) (swaps []state.MetaSwap) {
	set := func(key string, value []byte) {
		swaps = append(swaps, state.MetaSwap{Key: key, Old: sn.Meta(key), New: value})
	}
	diff(h.records, next.records, recordPrefix, encode, set)
	diff(h.lastSeen, next.lastSeen, lastSeenPrefix, func(value string) []byte { return []byte(value) }, set)
	if !next.completeSince.Equal(h.completeSince) {
		set(completeSinceKey, encode(next.completeSince))
	}
	return swaps
}

// diff calls set for each key that differs, with nil for one that next lacks.
func diff[V comparable](old, next map[string]V, prefix string, encode func(V) []byte, set func(string, []byte)) {
	for name, value := range next {
		if was, exists := old[name]; !exists || was != value {
			set(prefix+name, encode(value))
		}
	}
	for name := range old {
		if _, stays := next[name]; !stays {
			set(prefix+name, nil)
		}
	}
}

func encode[V any](value V) []byte {
	text, _ := json.Marshal(value) // only a year beyond 9999 fails, and times come from Unix nanoseconds
	return text
}

func compareRecords(a, b record) int {
	return cmp.Or(a.Start.Compare(b.Start), strings.Compare(a.ID, b.ID))
}

// trim deletes the ended incidents that have expired, and then those beyond maxIncidents.
func (h *history) trim(now time.Time) {
	maps.DeleteFunc(h.records, func(_ string, r record) bool { return !r.isOpen() && now.Sub(r.End) > retention })
	if len(h.records) <= maxIncidents {
		return
	}
	type candidate struct {
		record
		newer int // the ended incidents of its object that are newer
	}
	var ended []candidate
	counts := map[[2]string]int{}
	for _, r := range slices.Backward(lists.Sorted(maps.Values(h.records), compareRecords)) {
		if object := [2]string{r.Namespace, r.Object}; !r.isOpen() {
			ended = append(ended, candidate{r, counts[object]})
			counts[object]++
		}
	}
	lists.SortStable(ended, func(a, b candidate) int { return a.newer - b.newer })
	for _, c := range ended[max(len(ended)-(len(h.records)-maxIncidents), 0):] {
		delete(h.records, c.ID)
		h.completeSince = later(h.completeSince, earlier(c.End, now))
	}
}

func later(a, b time.Time) time.Time {
	if a.After(b) {
		return a
	}
	return b
}

func earlier(a, b time.Time) time.Time {
	if a.Before(b) {
		return a
	}
	return b
}

// fromNanos converts Unix nanoseconds, of which 0 means unknown.
func fromNanos(ns int64) time.Time {
	if ns == 0 {
		return time.Time{}
	}
	return time.Unix(0, ns).UTC()
}
