// This file sends only what has changed in a routing configuration, because thousands of routes and certificates
// take long to encode and decode.

package ingress

import (
	"context"
	"errors"
	"maps"
	"math/rand/v2"
	"reflect"
	"slices"

	"github.com/cluster/cluster/cluster/route"
)

// configUpdate turns the configuration with the ID Base into the one with the ID Next.
type configUpdate struct {
	Base, Next uint64 // a Base of 0 is the empty configuration
	// Config has the new and changed services. Of each list that has a listSplice, it has the new middle.
	Config                                      RoutingConfig
	Routers, Certificates, Ordering, Validating listSplice
	RemovedServices                             []string
}

// listSplice is how many elements at the start and at the end of a list stay.
type listSplice struct{ Head, Tail int }

// diffList returns what the lists have in common, and the middle of next.
func diffList[T any](previous, next []T, equal func(a, b *T) bool) (s listSplice, middle []T) {
	common := min(len(previous), len(next))
	if common > 0 && &previous[0] == &next[0] {
		s.Head = common
	}
	for s.Head < common && equal(&previous[s.Head], &next[s.Head]) {
		s.Head++
	}
	for s.Head+s.Tail < common && equal(&previous[len(previous)-1-s.Tail], &next[len(next)-1-s.Tail]) {
		s.Tail++
	}
	return s, next[s.Head : len(next)-s.Tail]
}

// spliceList is the reverse of diffList. It clears valid if the splice does not fit.
func spliceList[T any](previous, middle []T, s listSplice, valid *bool) []T {
	switch {
	case s.Head < 0 || s.Tail < 0 || s.Head > len(previous)-s.Tail:
		*valid = false
		return nil
	case s.Head == len(previous) && len(middle) == 0:
		return previous
	}
	return slices.Concat(previous[:s.Head], middle, previous[len(previous)-s.Tail:])
}

func deepEqual[T any](a, b *T) bool { return reflect.DeepEqual(a, b) }

func sameName(a, b *string) bool { return *a == *b }

func diffConfig(previous, next RoutingConfig) configUpdate {
	u := configUpdate{Config: next}
	u.Routers, u.Config.Table.Routers = diffList(previous.Table.Routers, next.Table.Routers, deepEqual[route.Router])
	u.Certificates, u.Config.Certificates = diffList(previous.Certificates, next.Certificates, deepEqual[route.Certificate])
	u.Ordering, u.Config.Ordering = diffList(previous.Ordering, next.Ordering, sameName)
	u.Validating, u.Config.Validating = diffList(previous.Validating, next.Validating, sameName)
	u.Config.Table.Services = map[string]route.Service{}
	if reflect.DeepEqual(previous.Table.Services, next.Table.Services) { // at once if it is the same map
		return u
	}
	for name, service := range next.Table.Services {
		if old, ok := previous.Table.Services[name]; !ok || !deepEqual(&old, &service) {
			u.Config.Table.Services[name] = service
		}
	}
	for name := range previous.Table.Services {
		if _, ok := next.Table.Services[name]; !ok {
			u.RemovedServices = append(u.RemovedServices, name)
		}
	}
	return u
}

var errUnknownBase = errors.New("the update is for another configuration")

// apply returns the updated configuration. It does not modify previous.
func (u configUpdate) apply(previous RoutingConfig) (RoutingConfig, error) {
	next, valid := u.Config, true
	next.Table.Routers = spliceList(previous.Table.Routers, next.Table.Routers, u.Routers, &valid)
	next.Certificates = spliceList(previous.Certificates, next.Certificates, u.Certificates, &valid)
	next.Ordering = spliceList(previous.Ordering, next.Ordering, u.Ordering, &valid)
	next.Validating = spliceList(previous.Validating, next.Validating, u.Validating, &valid)
	next.Table.Services = make(map[string]route.Service, len(previous.Table.Services))
	maps.Copy(next.Table.Services, previous.Table.Services)
	maps.Copy(next.Table.Services, u.Config.Table.Services)
	for _, name := range u.RemovedServices {
		delete(next.Table.Services, name)
	}
	if !valid {
		return RoutingConfig{}, errUnknownBase
	}
	return next, nil
}

// Updater configures the ingress process repeatedly, and sends only the changes. It is not safe for concurrent use.
type Updater struct {
	Client
	applied RoutingConfig
	id      uint64 // of applied; 0 if the process's configuration is unknown
}

// Has reports whether the last call of Update succeeded with an equal configuration, and Reset was not called since.
func (u *Updater) Has(f RoutingConfig) bool { return u.id != 0 && deepEqual(&u.applied, &f) }

// Reset makes the next update complete.
func (u *Updater) Reset() { u.applied, u.id = RoutingConfig{}, 0 }

// Update is like [Client.Configure]. The caller must not modify f afterwards.
func (u *Updater) Update(ctx context.Context, f RoutingConfig) error {
	update := diffConfig(u.applied, f)
	update.Base, update.Next = u.id, rand.Uint64()|1
	u.Reset()
	if err := u.call(ctx, "update", update, nil); err != nil { // such as from another process than last time
		return u.Configure(ctx, f)
	}
	u.applied, u.id = f, update.Next
	return nil
}

// applyUpdate is applyAgentConfig for an update.
func (p *process) applyUpdate(u configUpdate) error {
	p.configMu.Lock()
	defer p.configMu.Unlock()
	var base RoutingConfig
	switch {
	case p.replaced.Load():
		return errReplaced
	case u.Base == 0:
	case u.Base == p.configID:
		base = p.lastConfig
	default:
		return errUnknownBase
	}
	next, err := u.apply(base)
	if err == nil {
		p.applyConfigLocked(next)
		p.configID = u.Next
	}
	return err
}
