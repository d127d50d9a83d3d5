// This file maintains the service catalog, an index of allocations by service name.

package state

import (
	"strings"

	"github.com/tidwall/btree"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/state/internal/codec"
	"github.com/cluster/cluster/server/state/internal/cow"
)

// serviceKey identifies a service by its namespace and its name in the job. The name starts with
// unresolvedPrefix if only a node can interpolate it.
type serviceKey struct{ namespace, name string }

// unresolvedPrefix sorts before every name.
const unresolvedPrefix = "\x00"

func keyOfService(namespace, name string) serviceKey {
	if strings.Contains(name, "${") {
		name = unresolvedPrefix + name
	}
	return serviceKey{namespace, name}
}

// jobName returns the service's name as written in the job.
func (k serviceKey) jobName() string { return strings.TrimPrefix(k.name, unresolvedPrefix) }

// watchKey returns the watch key for the service.
func (k serviceKey) watchKey() Key {
	if strings.HasPrefix(k.name, unresolvedPrefix) {
		return UnresolvedServicesKey(k.namespace)
	}
	return ServiceKey(k.namespace, k.name)
}

func (k serviceKey) compare(b serviceKey) int {
	if c := strings.Compare(k.namespace, b.namespace); c != 0 {
		return c
	}
	return strings.Compare(k.name, b.name)
}

// serviceEntry is immutable once published. Its endpoints share memory with later entries.
type serviceEntry struct {
	endpoints *btree.BTreeG[endpoint] // ascending; a tree keeps changes cheap for very large services
	changed   uint64
}

func newEndpoints() *btree.BTreeG[endpoint] {
	return btree.NewBTreeGOptions(func(a, b endpoint) bool { return a.compare(b) < 0 }, btree.Options{NoLocks: true, Degree: 16})
}

// endpoint is one service of an allocation, identified by its index in the group's AllServices.
type endpoint struct {
	slot    uint32
	service uint8
}

func (e endpoint) compare(b endpoint) int {
	if e.slot != b.slot {
		return int(int64(e.slot) - int64(b.slot))
	}
	return int(e.service) - int(b.service)
}

// registerServices adds an allocation's registered services to the catalog. deregisterServices
// removes them.
func (w *writer) registerServices(a *cluster.Allocation) {
	w.eachService(a, func(all *btree.BTreeG[endpoint], ep endpoint) { all.Set(ep) })
}

func (w *writer) deregisterServices(a *cluster.Allocation) {
	w.eachService(a, func(all *btree.BTreeG[endpoint], ep endpoint) { all.Delete(ep) })
}

func (w *writer) eachService(a *cluster.Allocation, edit func(all *btree.BTreeG[endpoint], ep endpoint)) {
	bits := a.Registered()
	if bits == 0 {
		return
	}
	for i, service := range a.Group().AllServices() {
		if i > 63 || bits>>i&1 == 0 {
			continue
		}
		key, ep := keyOfService(a.Namespace(), service.Name), endpoint{w.allocs.slotOf(a.ID), uint8(i)}
		entry, ok := w.services.Get(key)
		if ok && entry.changed == w.index { // not published yet
			if edit(entry.endpoints, ep); entry.endpoints.Len() > 0 {
				continue
			}
		}
		var all *btree.BTreeG[endpoint]
		if ok {
			all = cow.ForkTree(entry.endpoints)
		} else {
			all = newEndpoints()
		}
		if edit(all, ep); all.Len() > 0 {
			w.services.Set(key, &serviceEntry{endpoints: all, changed: w.index})
			w.markChanged(Services)
		} else {
			w.services.Delete(key)
			w.markRemoved(Services)
		}
		w.touched.add(key.watchKey())
	}
}

func (sn *Snapshot) saveServices(s *saver) {
	for key, entry := range sn.services.All() {
		if !sn.service(key, entry).hasPassingEndpoint() {
			continue // release 8048afd does not index such services, and would treat one as corruption
		}
		e := s.item(0)
		e.String(key.namespace)
		e.String(key.jobName())
		e.Uint(entry.changed)
	}
}

func (l *loader) loadService(d *codec.Decoder) {
	namespace := d.String()
	key := keyOfService(namespace, d.String())
	changed := d.Uint()
	entry, ok := l.w.services.Get(key)
	if !ok {
		d.Fail("service %q has no endpoint", key.name)
		return
	}
	l.w.services.Set(key, &serviceEntry{entry.endpoints, changed})
}
