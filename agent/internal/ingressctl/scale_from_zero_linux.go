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
	// idleListTimeout is how long a process that serves already keeps what it has while no server says which groups may be without an instance.
	idleListTimeout = 3 * time.Second
	// idleDelayPerService is for each service between two answers that have all of them.
	idleDelayPerService = 100 * time.Microsecond
	// wakeInterval is between two questions for the same group. Meanwhile its requests wait, and the leader's next look sees them.
	wakeInterval = 3 * time.Second
)

// idleServices are the services that people may ask for while there is no instance, as servers say it.
type idleServices struct {
	known   chan struct{} // closed when there was an answer
	changed chan struct{} // has one when there is another
	offers  []route.Offer // under wayIn.mu
}

// watchIdleServices keeps up with what servers say of such services, until ctx ends.
func (c *Controller) watchIdleServices(ctx context.Context) error {
	var epoch, index uint64
	first := true
	for ctx.Err() == nil {
		resp, err := c.cfg.API.Sleepers(ctx, c.cfg.Self, api.Query{Index: index, Params: url.Values{"epoch": {strconv.FormatUint(epoch, 10)}}})
		delay := batchDelay
		switch {
		case err != nil: // no server answers, or none knows yet that this node is an ingress
			if delay = retryDelay; cluster.CodeOf(err) == cluster.CodeForbidden {
				delay = retryDelay / 5
			}
		default:
			epoch, index = resp.Epoch, resp.Index
			c.setIdleServices(resp.Services)
			delay = max(delay, time.Duration(len(resp.Services))*idleDelayPerService)
			if first {
				close(c.idle.known)
				first = false
			}
		}
		select {
		case <-time.After(delay):
		case <-ctx.Done():
		}
	}
	return nil
}

func (c *Controller) setIdleServices(all []api.Sleeper) {
	offers := make([]route.Offer, len(all))
	for i, s := range all {
		offers[i] = route.Offer{Origin: route.Origin{Namespace: s.Namespace, Job: s.Job, From: s.Service, Age: s.Age}, Group: s.Group, Tags: s.Tags,
			Domains: []string{cluster.IngressDomain}, Wakes: s.Wakes}
	}
	c.mu.Lock()
	c.idle.offers = offers
	c.mu.Unlock()
	select {
	case c.idle.changed <- struct{}{}:
	default:
	}
}

// offers are the services that people outside may ask for.
func (c *Controller) offers() []route.Offer {
	c.mu.Lock()
	idle := c.idle.offers
	c.mu.Unlock()
	return route.WithAsleep(route.Offers(c.cfg.Directory.Catalog(), []string{cluster.IngressDomain}), idle)
}

// wake has servers begin the groups that people ask for, each in its own time: asked has when it was asked for last.
func (c *Controller) wake(ctx context.Context, groups []route.Group, lastWake map[route.Group]time.Time) {
	for _, g := range groups {
		if time.Since(lastWake[g]) < wakeInterval {
			continue
		}
		lastWake[g] = time.Now()
		c.wakeRequests.Go(func() {
			ctx, cancel := context.WithTimeout(ctx, wakeInterval)
			defer cancel()
			if err := c.cfg.API.Wake(ctx, c.cfg.Self, api.SelfWakeRequest(g)); err != nil && ctx.Err() == nil {
				c.cfg.Logger.Warn("cannot scale a group up from zero for an incoming request", "job", g.Job, "group", g.Group, "err", err)
			}
		})
	}
	for g, at := range lastWake {
		if time.Since(at) >= wakeInterval {
			delete(lastWake, g)
		}
	}
}
