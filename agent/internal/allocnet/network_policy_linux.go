package allocnet

import (
	"bytes"
	"context"
	"encoding/json"
	"log/slog"
	"net/netip"
	"net/url"
	"os"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/cluster/cluster/agent/network"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/link"
)

// callGuard has the kernel refuse the calls that rules of services deny to and from allocations of this node. It follows the rules once there is a
// network, and keeps them on the disk for times without a server.
type callGuard struct {
	self      cluster.ID
	client    *api.Client
	file      string
	networks  *network.Networks
	members   func() []cluster.Member
	endpoints func() []cluster.Endpoint // of this node
	log       *slog.Logger

	known chan struct{} // closed once the rules are
	once  sync.Once     // closes known

	mu    sync.Mutex // guards what follows, and is held while the kernel is told
	text  []byte     // the rules, as they were told
	kept  bool       // the disk has them
	rules cluster.ServiceRules
	early map[cluster.ID][]cluster.Endpoint // of allocations that are about to start, by allocation

	met       bool // it is known where instances are: before, the kernel goes on with what an earlier process told it
	applied   bool // the kernel was told of the rules with what follows
	instances []cluster.ServiceInstance
	machines  []netip.Addr
}

// openCallGuard begins with the rules of earlier processes.
func openCallGuard(g *callGuard) *callGuard {
	g.known, g.early = make(chan struct{}), map[cluster.ID][]cluster.Endpoint{}
	text, err := os.ReadFile(g.file)
	if os.IsNotExist(err) {
		return g
	}
	if err == nil {
		err = json.Unmarshal(text, &g.rules)
	}
	if err != nil {
		g.log.Warn("cannot read the cached network policy; fetching it from the servers", "err", err)
		return g
	}
	g.text, g.kept = text, true
	g.once.Do(func() { close(g.known) })
	return g
}

const (
	// rulesPatience is how long an allocation's start waits for rules that this node has never heard.
	rulesPatience = 5 * time.Second
	// rulesPause is between two questions for rules where something is wrong, and at least between two answers.
	rulesPause = time.Second / 5
)

// follow asks a server for the rules, and for each change of them, until ctx ends.
func (g *callGuard) follow(ctx context.Context) {
	var epoch, index uint64
	pause := rulesPause
	for ctx.Err() == nil {
		answer, err := g.client.FollowServiceRules(ctx, g.self, api.Query{Index: index, Params: url.Values{"epoch": {strconv.FormatUint(epoch, 10)}}})
		switch {
		case err == nil:
			g.use(answer.ServiceRules)
			epoch, index, pause = answer.Epoch, answer.Index, rulesPause
		case cluster.CodeOf(err) == cluster.CodeNotFound: // a server of the first release leads: there are no rules, or they stay as they are
			g.once.Do(func() { close(g.known) })
			fallthrough
		default:
			g.log.Debug("cannot fetch network policy from the servers", "err", err)
			pause = min(2*pause, time.Minute/2)
		}
		select {
		case <-time.After(pause):
		case <-ctx.Done():
		}
	}
}

// wait returns when the rules are known, or no server has told them for long.
func (g *callGuard) wait(ctx context.Context) {
	select {
	case <-g.known:
	case <-time.After(rulesPatience):
	case <-ctx.Done():
	}
}

// use follows these rules from now on.
func (g *callGuard) use(rules cluster.ServiceRules) {
	text, err := json.Marshal(rules)
	g.mu.Lock()
	defer g.mu.Unlock()
	if err == nil && g.kept && bytes.Equal(text, g.text) {
		g.once.Do(func() { close(g.known) })
		return
	}
	if err == nil {
		err = link.WriteFile(g.file, text)
	}
	g.text, g.kept = text, err == nil
	if err != nil {
		g.log.Warn("cannot cache network policy for use while no server is reachable", "err", err)
	}
	g.rules, g.applied = rules, false
	if g.met {
		g.applyLocked()
	}
	g.once.Do(func() { close(g.known) })
}

// apply tells the kernel where instances are now.
func (g *callGuard) apply() {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.met = true
	g.applyLocked()
}

func (g *callGuard) applyLocked() {
	if !g.rules.Deny() {
		if !g.applied {
			g.applied = true
			g.networks.Guard(nil)
		}
		return
	}
	own := g.endpoints()
	there := map[cluster.ID]bool{}
	for _, e := range own {
		there[e.Alloc] = there[e.Alloc] || e.Inner.IsValid()
	}
	for id, endpoints := range g.early {
		if !there[id] {
			own = append(own, endpoints...)
		}
	}
	slices.SortStableFunc(own, func(a, b cluster.Endpoint) int { return a.Alloc.Compare(b.Alloc) })
	instances, machines := cluster.InstancesOf(g.members(), g.self, own)
	if g.applied && slices.Equal(g.machines, machines) && slices.EqualFunc(g.instances, instances, cluster.ServiceInstance.Equal) {
		return
	}
	g.applied, g.instances, g.machines = true, instances, machines
	g.networks.Guard(g.rules.Calls(instances, machines))
}

// expect has the rules hold for an allocation before its first task starts.
func (g *callGuard) expect(alloc cluster.ID, endpoints []cluster.Endpoint) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.early[alloc] = endpoints
	if g.met && g.rules.Deny() {
		g.applyLocked()
	}
}

func (g *callGuard) forget(gone func(cluster.ID) bool) {
	g.mu.Lock()
	defer g.mu.Unlock()
	for id := range g.early {
		if gone(id) {
			delete(g.early, id)
		}
	}
}
