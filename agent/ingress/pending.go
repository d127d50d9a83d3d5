// This file tracks pending requests for missing certificates and for groups that are scaled to
// zero.

package ingress

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/cluster/cluster/cluster/route"
	"github.com/cluster/cluster/internal/timeutil/wakeup"
)

const (
	maxPending         = 1000             // of each kind: unauthenticated clients choose the names
	pendingWaitTimeout = 30 * time.Second // for the agent's blocking query
	pendingTTL         = time.Minute      // entries expire unless they are requested again
)

// pendingSet holds the certificate names and task groups that clients requested but that were
// unavailable.
type pendingSet struct {
	mu           sync.Mutex
	names        map[string]time.Time // time of the last request
	groups       map[route.Group]time.Time
	updated      chan struct{} // signaled when an entry is added or refreshed
	lastReported time.Time     // when wait last returned entries
}

func newPendingSet() pendingSet {
	return pendingSet{names: map[string]time.Time{}, groups: map[route.Group]time.Time{}, updated: make(chan struct{}, 1)}
}

func (p *pendingSet) addGroup(g route.Group) { addPending(p, p.groups, g) }

func (p *pendingSet) addName(name string) { addPending(p, p.names, name) }

func addPending[K comparable](n *pendingSet, all map[K]time.Time, key K) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.expireLocked()
	if _, known := all[key]; !known && len(all) >= maxPending {
		return
	}
	all[key] = time.Now()
	wakeup.Send(n.updated)
}

// expireLocked removes expired entries. The caller must hold mu.
func (p *pendingSet) expireLocked() {
	old := time.Now().Add(-pendingTTL)
	maps.DeleteFunc(p.names, func(_ string, at time.Time) bool { return at.Before(old) })
	maps.DeleteFunc(p.groups, func(_ route.Group, at time.Time) bool { return at.Before(old) })
}

func (p *pendingSet) snapshot() Pending {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.expireLocked()
	all := Pending{Names: slices.Collect(maps.Keys(p.names))}
	for g := range p.groups {
		all.Groups = append(all.Groups, g)
	}
	slices.Sort(all.Names)
	slices.SortFunc(all.Groups, func(a, b route.Group) int {
		return slices.Compare([]string{a.Namespace, a.Job, a.Group}, []string{b.Namespace, b.Job, b.Group})
	})
	return all
}

// wait blocks until something has been requested since its last return. It omits groups that were
// requested only before that, because they may have been scaled up and back to zero in the
// meantime.
func (p *pendingSet) wait(ctx context.Context) Pending {
	ctx, cancel := context.WithTimeout(ctx, pendingWaitTimeout)
	defer cancel()
	select {
	case <-p.updated:
		p.mu.Lock()
		before := p.lastReported
		p.lastReported = time.Now()
		fresh := map[route.Group]bool{}
		for g, at := range p.groups {
			fresh[g] = !at.Before(before)
		}
		p.mu.Unlock()
		all := p.snapshot()
		all.Groups = slices.DeleteFunc(all.Groups, func(g route.Group) bool { return !fresh[g] })
		return all
	case <-ctx.Done():
		return Pending{}
	}
}
