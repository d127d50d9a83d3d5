// This file reads the host's addresses and watches them for changes.

package advertise

import (
	"context"
	"errors"
	"log/slog"
	"maps"
	"net"
	"net/netip"
	"slices"
	"time"

	"github.com/cluster/cluster/agent/config"
	"github.com/cluster/cluster/agent/internal/hostaddr"
	"github.com/cluster/cluster/agent/internal/peers"
	"github.com/cluster/cluster/agent/work"
	"github.com/cluster/cluster/cluster"
)

// Config configures an [Advertiser].
type Config struct {
	Original     *config.Agent // as given, possibly with address templates
	Expanded     *config.Agent // with addresses in place of the templates
	HasTemplates bool
	Self         cluster.ID
	Directory    *peers.Directory
	// RPCListener and HTTPListener are the addresses that the agent listens on.
	RPCListener, HTTPListener net.Addr
	Logger                    *slog.Logger
}

// Advertiser holds the addresses that the node advertises. They do not change: if the host's
// address does, Watch requests a restart of the agent.
type Advertiser struct {
	Addrs
	cfg     Config
	dynamic bool // the RPC address is derived from the host's addresses
}

// ErrChanged means that the agent must restart because the advertised address is out of date.
var ErrChanged = errors.New("the host's address has changed")

// pollInterval is how often the host's addresses are checked. Two consecutive checks must agree.
const pollInterval = 2 * time.Second

// currentEnv returns the host's current network environment.
func (a *Advertiser) currentEnv() *addrEnv {
	env := &addrEnv{interfaces: hostInterfaces(), lookup: lookupHost}
	if route, err := netip.ParseAddr(work.RouteAddress()); err == nil && !route.IsLoopback() {
		env.defaultSource = route
	}
	if a.cfg.Directory == nil {
		return env
	}
	previous, _ := a.cfg.Directory.Address(a.cfg.Self)
	host, _ := config.SplitAddress(previous)
	env.previous, _ = netip.ParseAddr(host)
	if at, err := netip.ParseAddrPort(a.cfg.Directory.GossipAddress(a.cfg.Self)); err == nil {
		env.previousGossip = at.Addr()
	}
	others := a.cfg.Directory.KnownExcept(a.cfg.Self)
	for _, id := range others[:min(len(others), maxPeerRoutes)] {
		at, _ := a.cfg.Directory.Address(id)
		if to, err := netip.ParseAddrPort(at); err == nil {
			env.peerSources = append(env.peerSources, work.SourceAddress(to.Addr()))
		}
	}
	return env
}

// maxPeerRoutes limits the number of nodes whose routes are looked up.
const maxPeerRoutes = 16

func lookupHost(host string) ([]string, error) {
	ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
	defer cancel()
	return net.DefaultResolver.LookupHost(ctx, host)
}

// hostInterfaces returns the host's interfaces that are up, except loopback.
func hostInterfaces() []netInterface {
	all, _ := net.Interfaces() // an error counts as no interfaces
	var up []netInterface
	for _, iface := range all {
		if iface.Flags&net.FlagUp == 0 || iface.Flags&net.FlagLoopback != 0 {
			continue
		}
		addresses, _ := iface.Addrs()
		up = append(up, netInterface{iface.Name, toAddrs(addresses)})
	}
	return up
}

// New selects the addresses to advertise.
func New(c Config) (*Advertiser, error) {
	a := &Advertiser{cfg: c}
	env := a.currentEnv()
	var err error
	if a.Addrs, err = env.selectAddrs(c.Expanded, c.RPCListener, c.HTTPListener); err != nil {
		return nil, err
	}
	if a.gossipFallback != nil {
		c.Logger.Warn("advertising the previous gossip address, "+a.Gossip, "err", a.gossipFallback)
	}
	host, _ := config.SplitAddress(a.RPC)
	if at, err := netip.ParseAddr(host); err == nil {
		a.dynamic = env.owns(at) && (a.autoSelected || c.HasTemplates)
	}
	return a, nil
}

// Watch returns [ErrChanged] when an automatically selected address is gone and the host has
// another one. It returns nil when ctx is done.
func (a *Advertiser) Watch(ctx context.Context) error {
	host, _ := config.SplitAddress(a.RPC)
	advertised, err := netip.ParseAddr(host)
	if err != nil || !a.dynamic {
		<-ctx.Done()
		return nil
	}
	ticker := time.NewTicker(pollInterval)
	defer ticker.Stop()
	last := advertised
	for {
		select {
		case <-ticker.C:
		case <-ctx.Done():
			return nil
		}
		local := HostAddrs()
		if !advertised.IsLoopback() && slices.Contains(local, advertised) {
			last = advertised
			continue
		}
		candidate := a.reselect(advertised)
		if shouldSwitch(advertised, candidate, local) && candidate == last {
			a.cfg.Logger.Warn("restarting the agent; tasks keep running", "why", "the host's address changed from "+advertised.String()+" to "+candidate.String())
			return ErrChanged
		}
		last = candidate
	}
}

// reselect returns the address that a restart would advertise now, or advertised if selection
// fails.
func (a *Advertiser) reselect(advertised netip.Addr) netip.Addr {
	env := a.currentEnv()
	env.previous = netip.Addr{}
	settings, _, err := a.cfg.Original.Expand(env.describe())
	if err != nil {
		return advertised
	}
	next, err := env.selectAddrs(&settings, a.cfg.RPCListener, a.cfg.HTTPListener)
	if err != nil {
		return advertised
	}
	host, _ := config.SplitAddress(next.RPC)
	addr, err := netip.ParseAddr(host)
	if err != nil {
		return advertised
	}
	return addr
}

// shouldSwitch reports whether candidate should replace the advertised address, which is the case
// if the host no longer has that address or it was the loopback fallback.
func shouldSwitch(advertised, candidate netip.Addr, local []netip.Addr) bool {
	if candidate == advertised || !candidate.IsValid() || candidate.IsLoopback() {
		return false
	}
	if advertised.IsLoopback() {
		return true
	}
	if slices.Contains(local, advertised) {
		return false
	}
	return len(local) > 0
}

// IsOnLink reports whether the address is in a directly connected network. It reports true if the
// interfaces cannot be listed.
func IsOnLink(address netip.Addr) bool {
	all, err := net.InterfaceAddrs()
	return err != nil || slices.ContainsFunc(all, func(a net.Addr) bool {
		prefix, ok := a.(*net.IPNet)
		return ok && prefix.Contains(address.AsSlice())
	})
}

// HostAddrs returns the addresses of the host's interfaces, or nil on error.
func HostAddrs() (all []netip.Addr) {
	prefixes, _ := hostaddr.ByInterface()
	for _, index := range slices.Sorted(maps.Keys(prefixes)) {
		for _, prefix := range prefixes[index] {
			all = append(all, prefix.Addr())
		}
	}
	return all
}

// toAddrs strips the prefix lengths from interface addresses.
func toAddrs(all []net.Addr) []netip.Addr {
	var local []netip.Addr
	for _, a := range all {
		if prefix, ok := a.(*net.IPNet); ok {
			if address, ok := netip.AddrFromSlice(prefix.IP); ok {
				local = append(local, address.Unmap())
			}
		}
	}
	return local
}

// DescribeHost lists the host's addresses for error messages.
func DescribeHost() string { return (&addrEnv{interfaces: hostInterfaces()}).describe() }

// Check expands the address templates in c and verifies that the configured addresses can be
// advertised. It returns the expanded configuration.
func Check(c config.Agent) (config.Agent, error) {
	// With a previous loopback address, automatic selection always succeeds.
	env := &addrEnv{interfaces: hostInterfaces(), lookup: lookupHost, previous: netip.IPv6Loopback()}
	c, _, err := c.Expand(env.describe())
	if err != nil {
		return c, err
	}
	_, err = env.selectAddrs(&c, &net.TCPAddr{Port: c.Ports.RPC}, &net.TCPAddr{Port: c.Ports.HTTP})
	return c, err
}
