package ingress

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/cluster/cluster/cluster/route"
)

const (
	maxPending         = 1000             // of each kind: names are what strangers ask for
	pendingWaitTimeout = 30 * time.Second // of an agent that asks for news
	pendingTTL         = time.Minute      // what nobody has asked for in that time is no longer needed
)

// pendingSet is what clients have asked for and did not get.
type pendingSet struct {
	mu           sync.Mutex
	names        map[string]time.Time // when they were asked for last
	groups       map[route.Group]time.Time
	updated      chan struct{} // has one when something was added
	lastReported time.Time     // when an agent was told last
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
	select {
	case n.updated <- struct{}{}:
	default:
	}
}

// expireLocked is called with the lock held.
func (p *pendingSet) expireLocked() {
	old := time.Now().Add(-pendingTTL)
	for name, at := range p.names {
		if at.Before(old) {
			delete(p.names, name)
		}
	}
	for g, at := range p.groups {
		if at.Before(old) {
			delete(p.groups, g)
		}
	}
}

func (p *pendingSet) snapshot() Needs {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.expireLocked()
	var all Needs
	for name := range p.names {
		all.Names = append(all.Names, name)
	}
	for g := range p.groups {
		all.Groups = append(all.Groups, g)
	}
	slices.Sort(all.Names)
	slices.SortFunc(all.Groups, func(a, b route.Group) int {
		return slices.Compare([]string{a.Namespace, a.Job, a.Group}, []string{b.Namespace, b.Job, b.Group})
	})
	return all
}

// wait returns when something was asked for since it returned last. Groups that were asked for before that may have had an instance since, and none again.
func (p *pendingSet) wait(ctx context.Context) Needs {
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
		return Needs{}
	}
}
