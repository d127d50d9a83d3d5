package advertise

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"net/netip"
	"slices"
	"time"

	"github.com/cluster/cluster/agent/config"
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
	follows bool // the RPC address is derived from the host's addresses
}

// ErrChanged says that the agent must begin anew, because this machine has another address than the one it told the others.
var ErrChanged = errors.New("the host's address has changed")

// addressInterval is between two looks at the machine's addresses. Two in a row must agree.
const addressInterval = 2 * time.Second

// surroundings are this machine's now.
func (a *Advertiser) surroundings() *surroundings {
	s := &surroundings{adapters: adapters(), lookup: lookUp}
	if route, err := netip.ParseAddr(work.RouteAddress()); err == nil && !route.IsLoopback() {
		s.route = route
	}
	if a.cfg.Directory == nil {
		return s
	}
	before, _ := a.cfg.Directory.Address(a.cfg.Self)
	host, _ := config.SplitAddress(before)
	s.told, _ = netip.ParseAddr(host)
	if at, err := netip.ParseAddrPort(a.cfg.Directory.GossipAddress(a.cfg.Self)); err == nil {
		s.gossiped = at.Addr()
	}
	others := a.cfg.Directory.KnownExcept(a.cfg.Self)
	for _, id := range others[:min(len(others), maxToward)] {
		at, _ := a.cfg.Directory.Address(id)
		if to, err := netip.ParseAddrPort(at); err == nil {
			s.toward = append(s.toward, work.SourceAddress(to.Addr()))
		}
	}
	return s
}

// maxToward is for how many nodes the way to them is looked up.
const maxToward = 16

// lookUp finds the addresses of a name.
func lookUp(host string) ([]string, error) {
	ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
	defer cancel()
	return net.DefaultResolver.LookupHost(ctx, host)
}

// adapters are this machine's network interfaces that are up, without loopback.
func adapters() []adapter {
	all, _ := net.Interfaces() // none is as good as an error
	var up []adapter
	for _, one := range all {
		if one.Flags&net.FlagUp == 0 || one.Flags&net.FlagLoopback != 0 {
			continue
		}
		addresses, _ := one.Addrs()
		up = append(up, adapter{one.Name, plain(addresses)})
	}
	return up
}

// findAddresses decides where others are told to find this node, whose port 4647 is listened on there.
func New(c Config) (*Advertiser, error) {
	a := &Advertiser{cfg: c}
	s := a.surroundings()
	var err error
	if a.Addrs, err = s.tell(c.Expanded, c.RPCListener, c.HTTPListener); err != nil {
		return nil, err
	}
	if a.lost != nil {
		c.Logger.Warn("advertising the previous gossip address, "+a.Gossip, "err", a.lost)
	}
	host, _ := config.SplitAddress(a.RPC)
	if at, err := netip.ParseAddr(host); err == nil {
		a.follows = s.owns(at) && (a.found || c.HasTemplates)
	}
	return a, nil
}

// Watch ends with ErrChanged when the address at which others reach this node, found out by itself at the start, is gone and
// there is another. It returns when ctx ends.
func (a *Advertiser) Watch(ctx context.Context) error {
	host, _ := config.SplitAddress(a.RPC)
	told, err := netip.ParseAddr(host)
	if err != nil || !a.follows {
		<-ctx.Done()
		return nil
	}
	tick := time.NewTicker(addressInterval)
	defer tick.Stop()
	last := told
	for {
		select {
		case <-tick.C:
		case <-ctx.Done():
			return nil
		}
		own := HostAddrs()
		if !told.IsLoopback() && slices.Contains(own, told) {
			last = told
			continue
		}
		now := a.addressNow(told)
		if moved(told, now, own) && now == last {
			a.cfg.Logger.Warn("restarting the agent; tasks keep running", "why", "the host's address changed from "+told.String()+" to "+now.String())
			return ErrChanged
		}
		last = now
	}
}

// addressNow is what others would be told if the agent started now, the address that they were told if it could not.
func (a *Advertiser) addressNow(told netip.Addr) netip.Addr {
	s := a.surroundings()
	s.told = netip.Addr{}
	settings, _, err := a.cfg.Original.Expand(s.list())
	if err != nil {
		return told
	}
	next, err := s.tell(&settings, a.cfg.RPCListener, a.cfg.HTTPListener)
	if err != nil {
		return told
	}
	host, _ := config.SplitAddress(next.RPC)
	now, err := netip.ParseAddr(host)
	if err != nil {
		return told
	}
	return now
}

// moved reports whether the node is better reached at the address of its route than at the one it told: that is no own one any more, or
// was none but a makeshift before there was a network.
func moved(told, route netip.Addr, own []netip.Addr) bool {
	if route == told || !route.IsValid() || route.IsLoopback() {
		return false
	}
	if told.IsLoopback() {
		return true
	}
	for _, address := range own {
		if address == told {
			return false
		}
	}
	return len(own) > 0
}

// IsOnLink reports whether the address is in a network of this machine's: no router stands between.
func IsOnLink(address netip.Addr) bool {
	all, err := net.InterfaceAddrs()
	return err != nil || slices.ContainsFunc(all, func(a net.Addr) bool {
		prefix, ok := a.(*net.IPNet)
		return ok && prefix.Contains(address.AsSlice())
	})
}

// HostAddrs are those of this machine's interfaces.
func HostAddrs() []netip.Addr {
	all, err := net.InterfaceAddrs()
	if err != nil {
		return nil
	}
	return plain(all)
}

// plain are the addresses alone, without their networks.
func plain(all []net.Addr) []netip.Addr {
	var own []netip.Addr
	for _, a := range all {
		if prefix, ok := a.(*net.IPNet); ok {
			if address, ok := netip.AddrFromSlice(prefix.IP); ok {
				own = append(own, address.Unmap())
			}
		}
	}
	return own
}

// DescribeHost lists the host's addresses for error messages.
func DescribeHost() string { return (&surroundings{adapters: adapters()}).list() }

// Check expands the address templates in c and verifies that the configured addresses can be
// advertised. It returns the expanded configuration.
func Check(c config.Agent) (config.Agent, error) {
	// With a previous loopback address, automatic selection always succeeds.
	env := &surroundings{adapters: adapters(), lookup: lookUp, told: netip.IPv6Loopback()}
	c, _, err := c.Expand(env.list())
	if err != nil {
		return c, err
	}
	_, err = env.tell(&c, &net.TCPAddr{Port: c.Ports.RPC}, &net.TCPAddr{Port: c.Ports.HTTP})
	return c, err
}
