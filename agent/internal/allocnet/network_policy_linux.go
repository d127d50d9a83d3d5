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

// policyEnforcer has the kernel refuse the calls that rules of services deny to and from allocations of this node. It follows the rules once there is a
// network, and keeps them on the disk for times without a server.
type policyEnforcer struct {
	self      cluster.ID
	client    *api.Client
	file      string
	networks  *network.Networks
	members   func() []cluster.Member
	endpoints func() []cluster.Endpoint // of this node
	log       *slog.Logger

	loaded chan struct{} // closed once the rules are
	once   sync.Once     // closes known

	mu        sync.Mutex // guards what follows, and is held while the kernel is told
	encoded   []byte     // the rules, as they were told
	persisted bool       // the disk has them
	rules     cluster.ServiceRules
	starting  map[cluster.ID][]cluster.Endpoint // of allocations that are about to start, by allocation

	peersKnown bool // it is known where instances are: before, the kernel goes on with what an earlier process told it
	applied    bool // the kernel was told of the rules with what follows
	instances  []cluster.ServiceInstance
	hosts      []netip.Addr
}

// newPolicyEnforcer begins with the rules of earlier processes.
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

const (
	// policyTimeout is how long an allocation's start waits for rules that this node has never heard.
	policyTimeout = 5 * time.Second
	// policyRetryDelay is between two questions for rules where something is wrong, and at least between two answers.
	policyRetryDelay = time.Second / 5
)

// watch asks a server for the rules, and for each change of them, until ctx ends.
func (enforcer *policyEnforcer) watch(ctx context.Context) {
	var epoch, index uint64
	delay := policyRetryDelay
	for ctx.Err() == nil {
		resp, err := enforcer.client.FollowServiceRules(ctx, enforcer.self, api.Query{Index: index, Params: url.Values{"epoch": {strconv.FormatUint(epoch, 10)}}})
		switch {
		case err == nil:
			enforcer.setRules(resp.ServiceRules)
			epoch, index, delay = resp.Epoch, resp.Index, policyRetryDelay
		case cluster.CodeOf(err) == cluster.CodeNotFound: // a server of the first release leads: there are no rules, or they stay as they are
			enforcer.once.Do(func() { close(enforcer.loaded) })
			fallthrough
		default:
			enforcer.log.Debug("cannot fetch network policy from the servers", "err", err)
			delay = min(2*delay, time.Minute/2)
		}
		select {
		case <-time.After(delay):
		case <-ctx.Done():
		}
	}
}

// awaitRules returns when the rules are known, or no server has told them for long.
func (enforcer *policyEnforcer) awaitRules(ctx context.Context) {
	select {
	case <-enforcer.loaded:
	case <-time.After(policyTimeout):
	case <-ctx.Done():
	}
}

// setRules follows these rules from now on.
func (enforcer *policyEnforcer) setRules(rules cluster.ServiceRules) {
	text, err := json.Marshal(rules)
	enforcer.mu.Lock()
	defer enforcer.mu.Unlock()
	if err == nil && enforcer.persisted && bytes.Equal(text, enforcer.encoded) {
		enforcer.once.Do(func() { close(enforcer.loaded) })
		return
	}
	if err == nil {
		err = link.WriteFile(enforcer.file, text)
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

// apply tells the kernel where instances are now.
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
			enforcer.networks.Guard(nil)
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
	slices.SortStableFunc(local, func(a, b cluster.Endpoint) int { return a.Alloc.Compare(b.Alloc) })
	instances, hosts := cluster.InstancesOf(enforcer.members(), enforcer.self, local)
	if enforcer.applied && slices.Equal(enforcer.hosts, hosts) && slices.EqualFunc(enforcer.instances, instances, cluster.ServiceInstance.Equal) {
		return
	}
	enforcer.applied, enforcer.instances, enforcer.hosts = true, instances, hosts
	enforcer.networks.Guard(enforcer.rules.Calls(instances, hosts))
}

// addStarting has the rules hold for an allocation before its first task starts.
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
	for id := range enforcer.starting {
		if isGone(id) {
			delete(enforcer.starting, id)
		}
	}
}
