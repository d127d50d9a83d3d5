// This file scales idle services up from zero when a request arrives.

package ingressctl

import (
	"cmp"
	"context"
	"maps"
	"net/url"
	"reflect"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cluster/route"
	"github.com/cluster/cluster/internal/lists"
	"github.com/cluster/cluster/internal/timeutil"
	"github.com/cluster/cluster/internal/timeutil/wakeup"
	"github.com/cluster/cluster/server/api"
)

const (
	// idleListTimeout is how long the controller waits at start-up for a server to list the idle
	// services, before it uses the cached list.
	idleListTimeout = 3 * time.Second
	// idleDelayPerService scales the delay between queries with the size of the list.
	idleDelayPerService = 100 * time.Microsecond
	// wakeInterval is the minimum time between scale-up requests for one group. Client requests
	// wait meanwhile, and the leader's next poll sees them.
	wakeInterval = 3 * time.Second
)

// idleServices are the services that keep their routes while they have no instance, as the servers
// report them.
type idleServices struct {
	cached  bool                  // a list was read from disk at start-up
	known   chan struct{}         // closed after the first response
	changed chan struct{}         // signaled after each change
	offers  []route.TaggedService // guarded by Controller.mu
	users   []api.IngressUsers    // likewise
}

// watchIdleServices follows the idle services with blocking queries until ctx is done.
func (c *Controller) watchIdleServices(ctx context.Context) error {
	var epoch, index uint64
	var services []api.IdleService
	markKnown := sync.OnceFunc(func() { close(c.idle.known) })
	saved, usersSaved := false, false // the caches are current
	for ctx.Err() == nil {
		resp, err := c.cfg.API.IdleServices(ctx, c.cfg.Self, api.Query{Index: index, Params: url.Values{"changed": {"true"}, "epoch": {strconv.FormatUint(epoch, 10)}}})
		delay := batchDelay
		switch {
		case cluster.CodeOf(err) == cluster.CodeNotFound: // the leader's release has no such list
			markKnown()
			delay = retryDelay
		case err != nil: // no server responds, or none knows yet that this node is an ingress
			if delay = retryDelay; cluster.CodeOf(err) == cluster.CodeForbidden {
				delay = retryDelay / 5
			}
		default:
			epoch, index = resp.Epoch, resp.Index
			if changed := c.setUsers(resp.Users); changed || !usersSaved {
				err := c.saveUserCache(resp.Users)
				if usersSaved = err == nil; !usersSaved {
					c.cfg.Logger.Warn("cannot cache the users of routes for use while no server is reachable", "err", err)
				}
			}
			if next := mergeIdleServices(services, resp); !saved || !reflect.DeepEqual(next, services) {
				services = next
				c.setIdleServices(services)
				markKnown()
				err := c.saveRouteCache(services)
				if saved = err == nil; !saved {
					c.cfg.Logger.Warn("cannot cache the routes for use while no server is reachable", "err", err)
				}
			}
			delay = max(delay, time.Duration(len(services))*idleDelayPerService)
		}
		timeutil.Sleep(ctx, delay)
	}
	return nil
}

// mergeIdleServices returns the services of the response, with those of its unchanged jobs from the previous result.
func mergeIdleServices(previous []api.IdleService, resp *api.SelfIdleServicesResponse) []api.IdleService {
	unchanged := make(map[api.IdleJob]bool, len(resp.Unchanged))
	for _, job := range resp.Unchanged {
		unchanged[job] = true
	}
	all := slices.Clone(resp.Services)
	for _, s := range previous {
		if unchanged[api.IdleJob{Namespace: s.Namespace, Job: s.Job}] {
			all = append(all, s)
		}
	}
	lists.SortStable(all, func(a, b api.IdleService) int {
		return cmp.Or(cmp.Compare(a.Namespace, b.Namespace), cmp.Compare(a.Job, b.Job))
	})
	return all
}

func (c *Controller) setIdleServices(all []api.IdleService) {
	offers := make([]route.TaggedService, len(all))
	for i, s := range all {
		offers[i] = route.TaggedService{Origin: route.Origin{Namespace: s.Namespace, Job: s.Job, From: s.Service, Age: s.Age}, Group: s.Group, Tags: s.Tags,
			Domains: c.domains(), Wakes: s.Wakes, Unavailable: s.Unavailable}
	}
	c.mu.Lock()
	c.idle.offers = offers
	c.mu.Unlock()
	wakeup.Send(c.idle.changed)
}

// domains returns the domains under which a service without a host name is served.
func (c *Controller) domains() []string {
	if c.cfg.defaultDomain == "" || c.cfg.defaultDomain == cluster.IngressDomain {
		return []string{cluster.IngressDomain}
	}
	return []string{c.cfg.defaultDomain, cluster.IngressDomain}
}

// offers returns the services that external clients can request, including idle ones.
func (c *Controller) offers() []route.TaggedService {
	c.mu.Lock()
	idle := c.idle.offers
	c.mu.Unlock()
	return route.WithIdle(route.TaggedServices(c.cfg.Directory.Catalog(), c.domains()), idle)
}

// wake asks the servers to scale the groups up from zero, concurrently. lastWake rate-limits the
// requests per group.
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
	maps.DeleteFunc(lastWake, func(_ route.Group, at time.Time) bool { return time.Since(at) >= wakeInterval })
}
