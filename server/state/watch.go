// This file implements the watches behind blocking queries.

package state

import (
	"context"
	"slices"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/cluster/cluster/cluster"
)

type keyKind uint8

const (
	keyTable keyKind = iota
	keyJob           // the four job keys are in the order of jobChange
	keyJobAllocs
	keyJobEvals
	keyJobDeployments
	keyNode
	keyNodeAllocs
	keyAlloc
	keyEval
	keyDeployment
	keyService
	keyNamespace
	keyMeta
	keyMetas
	keyVolume
	keyKinds // number of kinds
)

// Key identifies a part of the state that a blocking query can wait for.
type Key struct {
	kind  keyKind
	table Table
	id    cluster.ID
	name  cluster.JobKey
}

// TableKey returns the key for any change in a table.
func TableKey(t Table) Key { return Key{kind: keyTable, table: t} }

// JobKey returns the key for changes of a job itself, including its status.
func JobKey(namespace, id string) Key { return jobKey(jobItself, namespace, id) }

// JobAllocsKey returns the key for changes of a job's allocations.
func JobAllocsKey(namespace, id string) Key { return jobKey(jobAllocs, namespace, id) }

// JobEvalsKey returns the key for changes of a job's evaluations.
func JobEvalsKey(namespace, id string) Key { return jobKey(jobEvals, namespace, id) }

// JobDeploymentsKey returns the key for changes of a job's deployments.
func JobDeploymentsKey(namespace, id string) Key { return jobKey(jobDeployments, namespace, id) }

func jobKey(what jobChange, namespace, id string) Key {
	return Key{kind: keyJob + keyKind(what), name: cluster.JobKey{Namespace: namespace, ID: id}}
}

// NodeKey returns the key for changes of a node itself.
func NodeKey(id cluster.ID) Key { return Key{kind: keyNode, id: id} }

// NodeAllocsKey returns the key for the servers' changes of a node's allocations: placements,
// stops, restarts and deletions. The node's own reports do not count.
func NodeAllocsKey(id cluster.ID) Key { return Key{kind: keyNodeAllocs, id: id} }

// AllocKey returns the key for changes of an allocation.
func AllocKey(id cluster.ID) Key { return Key{kind: keyAlloc, id: id} }

// EvalKey returns the key for changes of an evaluation.
func EvalKey(id cluster.ID) Key { return Key{kind: keyEval, id: id} }

// DeploymentKey returns the key for changes of a deployment, including its counts.
func DeploymentKey(id cluster.ID) Key { return Key{kind: keyDeployment, id: id} }

// ServiceKey returns the key for changes of a service's endpoints.
func ServiceKey(namespace, name string) Key {
	return Key{kind: keyService, name: cluster.JobKey{Namespace: namespace, ID: name}}
}

// UnresolvedServicesKey returns the key for endpoint changes of the services whose names only nodes
// can interpolate. Each of these may have any name.
func UnresolvedServicesKey(namespace string) Key { return ServiceKey(namespace, unresolvedPrefix) }

// NamespaceKey returns the key for changes of a namespace.
func NamespaceKey(name string) Key { return Key{kind: keyNamespace, name: cluster.JobKey{ID: name}} }

// MetaKey returns the key for changes of a meta key.
func MetaKey(key string) Key { return Key{kind: keyMeta, name: cluster.JobKey{ID: key}} }

// MetasKey returns the key for changes of all meta keys with the prefix, which must end in a slash.
func MetasKey(prefix string) Key { return Key{kind: keyMetas, name: cluster.JobKey{ID: prefix}} }

// VolumeKey returns the key for changes of a volume, excluding its claims.
func VolumeKey(id cluster.ID) Key { return Key{kind: keyVolume, id: id} }

// KeyIndex returns the index of the key's last change. For a missing object it returns the index of
// the table's last deletion, so that waiting for the object to appear works and a key's index never
// decreases.
func (sn *Snapshot) KeyIndex(key Key) uint64 { return max(sn.keyIndex(key), sn.restoredAt) }

func (sn *Snapshot) keyIndex(key Key) uint64 {
	switch key.kind {
	case keyTable:
		return sn.tables[key.table].changed
	case keyJob, keyJobAllocs, keyJobEvals, keyJobDeployments:
		if entry := sn.job(key.name.Namespace, key.name.ID); entry != nil {
			return entry.changed[key.kind-keyJob]
		}
		return sn.tables[Jobs].removed
	case keyNode, keyNodeAllocs:
		return sn.nodeIndex(key)
	case keyAlloc:
		if a := sn.Alloc(key.id); a != nil {
			return a.ModifyIndex
		}
		return sn.tables[Allocs].removed
	case keyEval:
		if eval := sn.Eval(key.id); eval != nil {
			return eval.ModifyIndex
		}
		return sn.tables[Evals].removed
	case keyDeployment:
		if d := sn.Deployment(key.id); d != nil {
			return d.ModifyIndex
		}
		return sn.tables[Deployments].removed
	case keyService:
		if key.name.ID == unresolvedPrefix {
			index := sn.tables[Services].removed
			for service := range sn.unresolvedServices(key.name.Namespace) {
				index = max(index, service.Index)
			}
			return index
		}
		return sn.Service(key.name.Namespace, key.name.ID).Index
	case keyNamespace:
		if ns := sn.Namespace(key.name.ID); ns != nil {
			return ns.ModifyIndex
		}
		return sn.tables[Namespaces].removed
	case keyMeta:
		if entry, ok := sn.meta.Get(key.name.ID); ok {
			return entry.index
		}
		return sn.tables[Meta].removed
	case keyMetas:
		index := sn.tables[Meta].removed
		for name, entry := range sn.meta.From(key.name.ID) {
			if !strings.HasPrefix(name, key.name.ID) {
				break
			}
			index = max(index, entry.index)
		}
		return index
	case keyVolume:
		if v := sn.Volume(key.id); v != nil {
			return v.ModifyIndex
		}
		return sn.tables[Volumes].removed
	}
	return 0
}

func (sn *Snapshot) nodeIndex(key Key) uint64 {
	entry := sn.node(key.id)
	switch {
	case entry == nil:
		return sn.tables[Nodes].removed
	case key.kind == keyNode:
		return entry.changed
	}
	return entry.allocsChanged
}

// Wait returns the newest snapshot as soon as the index of any key exceeds index, or the state is
// replaced by a restore. If ctx is done first, it returns the newest snapshot with the context's
// error.
func (s *Store) Wait(ctx context.Context, index uint64, keys ...Key) (*Snapshot, error) {
	if sn := s.Snapshot(); sn.changed(keys, index) {
		return sn, nil
	}
	self := &waiter{wake: make(chan struct{}, 1)}
	s.watches.add(self, keys)
	defer s.watches.remove(self, keys)
	for {
		// The writer publishes before it notifies waiters, so no change is missed between this
		// check and the wait.
		if sn := s.Snapshot(); sn.changed(keys, index) || self.restored.Load() {
			return sn, nil
		}
		select {
		case <-self.wake:
		case <-ctx.Done():
			return s.Snapshot(), context.Cause(ctx)
		}
	}
}

func (sn *Snapshot) changed(keys []Key, index uint64) bool {
	return slices.ContainsFunc(keys, func(key Key) bool { return sn.KeyIndex(key) > index })
}

// waiter is one call of Wait.
type waiter struct {
	wake     chan struct{} // has capacity 1; signaled to check again
	restored atomic.Bool   // return regardless of the indexes
}

func (wt *waiter) signal() {
	select {
	case wt.wake <- struct{}{}:
	default:
	}
}

// watchSet tracks the waiters for each key.
type watchSet struct {
	mu      sync.Mutex // guards waiters and perKind
	waiters map[Key][]*waiter
	perKind [keyKinds]int
}

func (w *watchSet) add(self *waiter, keys []Key) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.waiters == nil {
		w.waiters = make(map[Key][]*waiter)
	}
	for _, key := range keys {
		w.waiters[key] = append(w.waiters[key], self)
		w.perKind[key.kind]++
	}
}

func (w *watchSet) remove(self *waiter, keys []Key) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, key := range keys {
		list := w.waiters[key]
		if i := slices.Index(list, self); i >= 0 {
			list = slices.Delete(list, i, i+1)
			w.perKind[key.kind]--
		}
		if w.waiters[key] = list; len(list) == 0 {
			delete(w.waiters, key)
		}
	}
}

// notify wakes the waiters for the changed keys.
func (w *watchSet) notify(t *changeSet) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if len(w.waiters) == 0 {
		return
	}
	for i := range t.keys {
		if key := t.keys[i]; w.perKind[key.kind] > 0 {
			w.wakeLocked(key)
		}
		if name := t.keys[i].name.ID; t.keys[i].kind == keyMeta && w.perKind[keyMetas] > 0 {
			for end := range len(name) {
				if name[end] == '/' {
					w.wakeLocked(MetasKey(name[:end+1]))
				}
			}
		}
	}
	if w.perKind[keyAlloc] > 0 {
		for _, id := range t.allocs {
			w.wakeLocked(AllocKey(id))
		}
	}
	if w.perKind[keyTable] > 0 {
		for table, changed := range t.tables {
			if changed {
				w.wakeLocked(TableKey(Table(table)))
			}
		}
	}
}

func (w *watchSet) wakeLocked(key Key) {
	for _, wt := range w.waiters[key] {
		wt.signal()
	}
}

// wakeAll makes every waiter return.
func (w *watchSet) wakeAll() {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, list := range w.waiters {
		for _, wt := range list {
			wt.restored.Store(true)
			wt.signal()
		}
	}
}

// changeSet collects the keys that a batch changed.
type changeSet struct {
	tables [tableCount]bool
	keys   []Key
	allocs []cluster.ID
}

func (s *changeSet) add(key Key) { s.keys = append(s.keys, key) }

func (s *changeSet) reset() { *s = changeSet{keys: s.keys[:0], allocs: s.allocs[:0]} }
