// This file enforces the network policy.

package allocnet

import (
	"bytes"
	"context"
	"encoding/json"
	"log/slog"
	"maps"
	"net/netip"
	"net/url"
	"os"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/cluster/cluster/agent/network"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/files/diskio"
	"github.com/cluster/cluster/internal/lists"
	"github.com/cluster/cluster/internal/timeutil"
	"github.com/cluster/cluster/server/api"
)

// policyEnforcer enforces the network policy in the kernel, for connections to and from this node's
// allocations. It watches the policy once the node has a network, and caches it on disk for times
// when no server is reachable.
type policyEnforcer struct {
	self      cluster.ID
	client    *api.Client
	cache     diskio.Cache
	file      string
	networks  *network.Networks
	members   func() []cluster.Member
	endpoints func() []cluster.Endpoint // on this node
	log       *slog.Logger

	loaded chan struct{} // closed once the rules are known
	once   sync.Once     // closes loaded

	mu        sync.Mutex // guards the fields below; held while updating the kernel
	encoded   []byte     // the latest rules as JSON
	persisted bool       // encoded is on disk
	rules     cluster.ServiceRules
	starting  map[cluster.ID][]cluster.Endpoint // endpoints of allocations that are about to start

	peersKnown bool // service instances are known; until then the kernel keeps the previous agent's rules
	applied    bool // the kernel has the rules for the instances and hosts below
	instances  []cluster.ServiceInstance
	hosts      []netip.Addr
}

// newPolicyEnforcer initializes enforcer with the cached rules, if there are any, and returns it.
func newPolicyEnforcer(enforcer *policyEnforcer) *policyEnforcer {
	enforcer.loaded, enforcer.starting = make(chan struct{}), map[cluster.ID][]cluster.Endpoint{}
	text, err := os.ReadFile(enforcer.file)
	if os.IsNotExist(err) {
		return enforcer
	}
	if err == nil {
		err = json.Unmarshal(text, &enforcer.rules)
	}
	if err != nil {
		enforcer.log.Warn("cannot read the cached network policy; fetching it from the servers", "err", err)
		return enforcer
	}
	enforcer.encoded, enforcer.persisted = text, true
	enforcer.once.Do(func() { close(enforcer.loaded) })
	return enforcer
}

// policyTimeout limits how long a starting allocation waits if the node has never received the
// rules.
const policyTimeout = 5 * time.Second

// policyBackoff is the delay after a failed query. Its minimum also separates successful ones.
var policyBackoff = timeutil.Backoff{Min: time.Second / 5, Max: 30 * time.Second}

// watch follows the policy with blocking queries until ctx is done.
func (enforcer *policyEnforcer) watch(ctx context.Context) {
	var epoch, index uint64
	delay := policyBackoff.Min
	for ctx.Err() == nil {
		resp, err := enforcer.client.FollowServiceRules(ctx, enforcer.self, api.Query{Index: index, Params: url.Values{"epoch": {strconv.FormatUint(epoch, 10)}}})
		switch {
		case err == nil:
			enforcer.setRules(resp.ServiceRules)
			epoch, index, delay = resp.Epoch, resp.Index, policyBackoff.Min
		case cluster.CodeOf(err) == cluster.CodeNotFound: // the leader runs the first release: keep the current rules, if any
			enforcer.once.Do(func() { close(enforcer.loaded) })
			fallthrough
		default:
			enforcer.log.Debug("cannot fetch network policy from the servers", "err", err)
			delay = policyBackoff.Next(delay)
		}
		timeutil.Sleep(ctx, delay)
	}
}

// awaitRules waits until the rules are known, at most for policyTimeout.
func (enforcer *policyEnforcer) awaitRules(ctx context.Context) {
	select {
	case <-enforcer.loaded:
	case <-time.After(policyTimeout):
	case <-ctx.Done():
	}
}

// setRules caches and applies new rules. They take effect even if caching fails.
func (enforcer *policyEnforcer) setRules(rules cluster.ServiceRules) {
	text, err := json.Marshal(rules)
	enforcer.mu.Lock()
	defer enforcer.mu.Unlock()
	if err == nil && enforcer.persisted && bytes.Equal(text, enforcer.encoded) {
		enforcer.once.Do(func() { close(enforcer.loaded) })
		return
	}
	if err == nil {
		err = enforcer.cache.Write(enforcer.file, text)
	}
	enforcer.encoded, enforcer.persisted = text, err == nil
	if err != nil {
		enforcer.log.Warn("cannot cache network policy for use while no server is reachable", "err", err)
	}
	enforcer.rules, enforcer.applied = rules, false
	if enforcer.peersKnown {
		enforcer.applyLocked()
	}
	enforcer.once.Do(func() { close(enforcer.loaded) })
}

// apply updates the kernel with the current service instances.
func (enforcer *policyEnforcer) apply() {
	enforcer.mu.Lock()
	defer enforcer.mu.Unlock()
	enforcer.peersKnown = true
	enforcer.applyLocked()
}

func (enforcer *policyEnforcer) applyLocked() {
	if !enforcer.rules.Deny() {
		if !enforcer.applied {
			enforcer.applied = true
			enforcer.networks.SetPolicy(nil)
		}
		return
	}
	local := enforcer.endpoints()
	started := map[cluster.ID]bool{}
	for _, e := range local {
		started[e.Alloc] = started[e.Alloc] || e.Inner.IsValid()
	}
	for id, endpoints := range enforcer.starting {
		if !started[id] {
			local = append(local, endpoints...)
		}
	}
	lists.SortStable(local, func(a, b cluster.Endpoint) int { return a.Alloc.Compare(b.Alloc) })
	instances, hosts := cluster.InstancesOf(enforcer.members(), enforcer.self, local)
	if enforcer.applied && slices.Equal(enforcer.hosts, hosts) && slices.EqualFunc(enforcer.instances, instances, cluster.ServiceInstance.Equal) {
		return
	}
	enforcer.applied, enforcer.instances, enforcer.hosts = true, instances, hosts
	enforcer.networks.SetPolicy(enforcer.rules.Compile(instances, hosts))
}

// addStarting applies the rules to an allocation before its first task starts.
func (enforcer *policyEnforcer) addStarting(alloc cluster.ID, endpoints []cluster.Endpoint) {
	enforcer.mu.Lock()
	defer enforcer.mu.Unlock()
	enforcer.starting[alloc] = endpoints
	if enforcer.peersKnown && enforcer.rules.Deny() {
		enforcer.applyLocked()
	}
}

func (enforcer *policyEnforcer) forget(isGone func(cluster.ID) bool) {
	enforcer.mu.Lock()
	defer enforcer.mu.Unlock()
	maps.DeleteFunc(enforcer.starting, func(id cluster.ID, _ []cluster.Endpoint) bool { return isGone(id) })
}
