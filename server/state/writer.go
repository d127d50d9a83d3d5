// This file implements the state's single writer and the cache that makes requests idempotent.

package state

import (
	"bytes"
	"cmp"
	"slices"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/state/internal/codec"
	"github.com/cluster/cluster/server/state/internal/cow"
)

// RequestWindow is how long the result of a request is cached, in nanoseconds of command time.
const RequestWindow = int64(600e9)

// writer is the mutable working copy of the state, from which snapshots are published.
type writer struct {
	index       uint64
	at          int64 // time of the command being applied
	batch       uint64
	intern      codec.Interner
	touched     changeSet
	changes     []Change // changes of the entry being applied
	commandKind Kind     // kind of the command being applied
	usedSlots   slotSet  // occupied positions in allocs
	tables      [tableCount]tableIndex
	stateData

	// The fields below are the writer's private indexes, which duplicate the tables for speed.
	nodeOf           map[cluster.ID]uint32
	jobOf            map[cluster.JobKey]uint32
	specOf           map[*cluster.Job]uint32 // job number of each retained version
	launchOf         map[launchToken]string  // ID of the latest launch with each token
	freeNodes        []uint32
	freeJobs         []uint32
	requestAges      []requestAge                       // oldest first
	dirty            []uint32                           // jobs whose status must be derived again
	unsorted         []*[]uint32                        // slot lists that need sorting
	batchDeployments map[cluster.ID]*cluster.Deployment // copied in this batch and not yet published

	trackedVersions int   // value of MetaTrackedVersions
	enforceRules    bool  // the command being applied is subject to namespace rules
	replaced        bool  // the state was replaced in this batch
	restoreErr      error // set if ReplaceState met a snapshot that this release cannot read
}

type metaEntry struct {
	value []byte
	index uint64
}

// requestResult is the cached result of a request.
type requestResult struct {
	at     int64
	result Result
}

type requestAge struct {
	at int64
	id string
}

// compareIDs is cluster.ID.Compare without the copies. Tree lookups spend most of their time in it.
func compareIDs(a, b cluster.ID) int { return bytes.Compare(a[:], b[:]) }

func newWriter() *writer {
	w := &writer{
		batch: 1,
		stateData: stateData{
			nodePortJobs: cow.NewMap[cluster.JobKey, uint32](compareJobKeys),

			allocs:      allocTable{slotNumbering: slotNumbering{mask: ^uint32(0)}},
			nodeNumbers: cow.NewMap[cluster.ID, uint32](compareIDs),
			jobNumbers:  cow.NewMap[cluster.JobKey, uint32](compareJobKeys),
			periodic:    cow.NewMap[cluster.JobKey, uint32](compareJobKeys),
			evals:       cow.NewMap[cluster.ID, *cluster.Evaluation](compareIDs),
			pending:     cow.NewMap[ageKey, *cluster.Evaluation](ageKey.compare),
			blocked:     cow.NewMap[ageKey, *cluster.Evaluation](ageKey.compare),
			deployments: cow.NewMap[cluster.ID, *cluster.Deployment](compareIDs),
			active:      cow.NewMap[ageKey, *cluster.Deployment](ageKey.compare),
			services:    cow.NewMap[serviceKey, *serviceEntry](serviceKey.compare),
			namespaces:  cow.NewMap[string, *cluster.Namespace](strings.Compare),
			meta:        cow.NewMap[string, metaEntry](strings.Compare),
			requests:    cow.NewMap[string, requestResult](strings.Compare),
			volumes:     cow.NewMap[cluster.ID, *cluster.Volume](compareIDs),
			claims:      cow.NewMap[claimKey, *cluster.VolumeClaim](claimKey.compare),
		},
		nodeOf:           make(map[cluster.ID]uint32),
		jobOf:            make(map[cluster.JobKey]uint32),
		specOf:           make(map[*cluster.Job]uint32),
		launchOf:         make(map[launchToken]string),
		batchDeployments: make(map[cluster.ID]*cluster.Deployment),

		trackedVersions: DefaultTrackedVersions,
	}
	w.namespaces.Set(cluster.DefaultNamespace, &cluster.Namespace{Name: cluster.DefaultNamespace, Description: "Default shared namespace"})
	return w
}

// apply applies the commands of one entry in order. A rejected command changes nothing.
func (w *writer) apply(index uint64, commands []Command) []Result {
	w.index = index
	results := make([]Result, len(commands))
	for i, c := range commands {
		results[i] = w.applyCommand(c)
	}
	w.finalizeEntry()
	return results
}

// applyCommand applies one command, or returns the cached result of the same request.
func (w *writer) applyCommand(c Command) Result {
	w.at, w.commandKind = c.at(), causeOf(c)
	request := c.request()
	if old, ok := w.requests.Get(request); ok && request != "" && w.at-old.at < RequestWindow {
		old.result.Repeated = true
		return old.result
	}
	result, err := c.apply(w)
	result.Index = w.index
	if err != nil {
		return Result{Index: w.index, Err: err}
	}
	if request != "" {
		w.cacheResult(request, requestResult{w.at, result})
	}
	return result
}

func (w *writer) cacheResult(request string, result requestResult) {
	expired := 0
	for _, age := range w.requestAges {
		if w.at-age.at < RequestWindow {
			break
		}
		if old, ok := w.requests.Get(age.id); ok && old.at == age.at {
			w.requests.Delete(age.id)
		}
		expired++
	}
	w.requestAges = w.requestAges[expired:]
	w.requests.Set(request, result)
	age := requestAge{result.at, request}
	pos, _ := slices.BinarySearchFunc(w.requestAges, age, compareAges)
	w.requestAges = slices.Insert(w.requestAges, pos, age)
}

func compareAges(a, b requestAge) int {
	return cmp.Or(cmp.Compare(a.at, b.at), strings.Compare(a.id, b.id))
}

// finalizeEntry updates derived data at the end of an entry.
func (w *writer) finalizeEntry() {
	for i := 0; i < len(w.dirty); i++ { // the list grows, because a change of a child job marks its parent
		w.finalizeJob(w.dirty[i])
	}
	w.dirty = w.dirty[:0]
	for _, list := range w.unsorted {
		sorted := slices.Clone(*list)
		slices.Sort(sorted)
		*list = sorted
	}
	w.unsorted = w.unsorted[:0]
}

// addSlot appends a slot in place, beyond the length of published copies of the list.
func (w *writer) addSlot(list *[]uint32, slot uint32) {
	if n := len(*list); n > 0 && (*list)[n-1] > slot {
		if len(w.unsorted) == 0 || w.unsorted[len(w.unsorted)-1] != list {
			w.unsorted = append(w.unsorted, list)
		}
	}
	*list = append(*list, slot)
}

// withoutSlots returns a copy of the list without the given slots.
func withoutSlots(list []uint32, gone map[uint32]bool) []uint32 {
	rest := make([]uint32, 0, len(list))
	for _, slot := range list {
		if !gone[slot] {
			rest = append(rest, slot)
		}
	}
	return rest
}

// markChanged records a change in a table. markRemoved records a deletion.
func (w *writer) markChanged(t Table) {
	w.tables[t].changed = w.index
	w.touched.tables[t] = true
}

func (w *writer) markRemoved(t Table) {
	w.tables[t].removed = w.index
	w.markChanged(t)
}

// publish returns a snapshot of the current state for readers.
func (w *writer) publish() *Snapshot {
	w.batch++
	clear(w.batchDeployments)
	sn := &Snapshot{index: w.index, tables: w.tables, allocCount: w.usedSlots.n, stateData: w.stateData.freeze()}
	if entry, ok := w.meta.Get(MetaReplaced); ok {
		sn.restoredAt = entry.index
	}
	return sn
}

func (sn *Snapshot) saveRequests(s *saver) {
	for id, r := range sn.requests.All() {
		e := s.item(r.at)
		e.Bytes(id)
		e.Time(r.at)
		e.Uint(r.result.Index)
		e.Uint(r.result.JobModifyIndex)
		e.RawID(r.result.EvalID)
		e.Bool(r.result.NewVersion)
		codec.EncodeIDs(e, r.result.Unknown)
		if s.format >= 2 {
			e.String(r.result.LaunchID)
		}
	}
}

func (l *loader) loadRequest(d *codec.Decoder) {
	id := string(d.Bytes())
	r := requestResult{at: d.Time()}
	r.result.Index = d.Uint()
	r.result.JobModifyIndex = d.Uint()
	r.result.EvalID = d.RawID()
	r.result.NewVersion = d.Bool()
	r.result.Unknown = codec.DecodeIDs(d)
	if d.Version >= 2 {
		r.result.LaunchID = d.String()
	}
	l.w.requests.Set(id, r)
	l.w.requestAges = append(l.w.requestAges, requestAge{r.at, id})
}
