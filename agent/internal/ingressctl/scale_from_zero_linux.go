package ingressctl

import (
	"context"
	"net/url"
	"strconv"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cluster/route"
	"github.com/cluster/cluster/server/api"
)

const (
	// sleeperPatience is how long a process that serves already keeps what it has while no server says which groups may be without an instance.
	sleeperPatience = 3 * time.Second
	// sleeperRest is for each service between two answers that have all of them.
	sleeperRest = 100 * time.Microsecond
	// wakeRest is between two questions for the same group. Meanwhile its requests wait, and the leader's next look sees them.
	wakeRest = 3 * time.Second
)

// sleepers are the services that people may ask for while there is no instance, as servers say it.
type sleepers struct {
	known   chan struct{} // closed when there was an answer
	changed chan struct{} // has one when there is another
	offers  []route.Offer // under wayIn.mu
}

// followSleepers keeps up with what servers say of such services, until ctx ends.
func (w *Controller) followSleepers(ctx context.Context) error {
	var epoch, index uint64
	first := true
	for ctx.Err() == nil {
		answer, err := w.cfg.API.Sleepers(ctx, w.cfg.Self, api.Query{Index: index, Params: url.Values{"epoch": {strconv.FormatUint(epoch, 10)}}})
		rest := ingressRest
		switch {
		case err != nil: // no server answers, or none knows yet that this node is an ingress
			if rest = ingressRetry; cluster.CodeOf(err) == cluster.CodeForbidden {
				rest = ingressRetry / 5
			}
		default:
			epoch, index = answer.Epoch, answer.Index
			w.learnSleepers(answer.Services)
			rest = max(rest, time.Duration(len(answer.Services))*sleeperRest)
			if first {
				close(w.sleepers.known)
				first = false
			}
		}
		select {
		case <-time.After(rest):
		case <-ctx.Done():
		}
	}
	return nil
}

func (w *Controller) learnSleepers(all []api.Sleeper) {
	offers := make([]route.Offer, len(all))
	for i, s := range all {
		offers[i] = route.Offer{Origin: route.Origin{Namespace: s.Namespace, Job: s.Job, From: s.Service, Age: s.Age}, Group: s.Group, Tags: s.Tags,
			Domains: []string{cluster.IngressDomain}, Wakes: s.Wakes}
	}
	w.mu.Lock()
	w.sleepers.offers = offers
	w.mu.Unlock()
	select {
	case w.sleepers.changed <- struct{}{}:
	default:
	}
}

// offers are the services that people outside may ask for.
func (w *Controller) offers() []route.Offer {
	w.mu.Lock()
	asleep := w.sleepers.offers
	w.mu.Unlock()
	return route.WithAsleep(route.Offers(w.cfg.Directory.Catalog(), []string{cluster.IngressDomain}), asleep)
}

// wake has servers begin the groups that people ask for, each in its own time: asked has when it was asked for last.
func (w *Controller) wake(ctx context.Context, groups []route.Group, asked map[route.Group]time.Time) {
	for _, g := range groups {
		if time.Since(asked[g]) < wakeRest {
			continue
		}
		asked[g] = time.Now()
		w.waking.Go(func() {
			ctx, cancel := context.WithTimeout(ctx, wakeRest)
			defer cancel()
			if err := w.cfg.API.Wake(ctx, w.cfg.Self, api.SelfWakeRequest(g)); err != nil && ctx.Err() == nil {
				w.cfg.Logger.Warn("cannot scale a group up from zero for an incoming request", "job", g.Job, "group", g.Group, "err", err)
			}
		})
	}
	for g, at := range asked {
		if time.Since(at) >= wakeRest {
			delete(asked, g)
		}
	}
}
