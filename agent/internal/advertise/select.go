// This file selects the advertised addresses from the configuration and the host's interfaces.

package advertise

import (
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"

	"github.com/cluster/cluster/agent/config"
)

// addrEnv is the input of address selection: the host's network and the nodes known in it.
type addrEnv struct {
	interfaces     []netInterface
	defaultSource  netip.Addr                          // source address of the default route; invalid without one
	peerSources    []netip.Addr                        // source addresses of the routes to known nodes
	previous       netip.Addr                          // last advertised RPC address; invalid if none
	previousGossip netip.Addr                          // last advertised gossip address; invalid if none
	lookup         func(host string) ([]string, error) // resolves host names
}

// netInterface is a network interface that is up and is not loopback. Its addresses are in kernel
// order, so the first is its source address.
type netInterface struct {
	name      string
	addresses []netip.Addr
}

// address returns the interface's first address that is not link-local, preferring IPv4.
func (i netInterface) address() netip.Addr {
	for _, is4 := range []bool{true, false} {
		for _, address := range i.addresses {
			if address.Is4() == is4 && !address.IsLinkLocalUnicast() {
				return address
			}
		}
	}
	return netip.Addr{}
}

// isVirtual reports whether the interface connects only to local containers or virtual machines.
func (i netInterface) isVirtual() bool {
	return slices.ContainsFunc([]string{"docker", "br-", "veth", "virbr", "cni", "podman", "lxcbr", "lxdbr", "incusbr"},
		func(prefix string) bool { return strings.HasPrefix(i.name, prefix) })
}

// owns reports whether the address belongs to this host.
func (env *addrEnv) owns(address netip.Addr) bool {
	return address.IsLoopback() || slices.ContainsFunc(env.interfaces, func(a netInterface) bool { return slices.Contains(a.addresses, address) })
}

func (env *addrEnv) hasInterface(name string) bool {
	return slices.ContainsFunc(env.interfaces, func(a netInterface) bool { return a.name == name })
}

// externalInterfaces returns the interfaces on which other nodes might reach this host.
func (env *addrEnv) externalInterfaces() []netInterface {
	return slices.DeleteFunc(slices.Clone(env.interfaces), func(a netInterface) bool { return a.isVirtual() || !a.address().IsValid() })
}

// describe lists the host's external addresses for error messages.
func (env *addrEnv) describe() string {
	var all []string
	for _, a := range env.externalInterfaces() {
		all = append(all, fmt.Sprintf("%s (%s)", a.address(), a.name))
	}
	if len(all) == 0 {
		return "only loopback addresses"
	}
	return strings.Join(all, ", ")
}

// selectAddr picks the address to advertise when none is configured. In order of preference, it is
// the source address toward most known nodes (a VPN may own the default route), the previously
// advertised address, the default route's address, or the host's only address. IPv4 is preferred. A
// host without a network uses loopback until it has one.
func (env *addrEnv) selectAddr() (netip.Addr, error) {
	usable := func(a netip.Addr) bool {
		return a.IsValid() && !a.IsLoopback() && !a.IsUnspecified() && !a.IsLinkLocalUnicast()
	}
	count := map[netip.Addr]int{}
	var preferred netip.Addr
	for _, a := range env.peerSources {
		if !usable(a) {
			continue
		}
		if count[a]++; count[a] > count[preferred] || count[a] == count[preferred] && a == env.defaultSource {
			preferred = a
		}
	}
	external := env.externalInterfaces()
	ipv4 := slices.DeleteFunc(slices.Clone(external), func(a netInterface) bool { return !a.address().Is4() })
	switch {
	case preferred.IsValid():
		return preferred, nil
	case usable(env.previous) && env.owns(env.previous):
		return env.previous, nil
	case usable(env.defaultSource) && env.defaultSource.Is4():
		return env.defaultSource, nil
	case len(ipv4) == 1: // an IPv6 default route does not mean that other nodes have IPv6
		return ipv4[0].address(), nil
	case usable(env.defaultSource):
		return env.defaultSource, nil
	case len(external) == 1:
		return external[0].address(), nil
	case len(external) == 0 || env.previous.IsLoopback():
		return netip.AddrFrom4([4]byte{127, 0, 0, 1}), nil
	}
	return netip.Addr{}, fmt.Errorf("find the address to advertise: this host has no default route; it has %s: choose one with -advertise", env.describe())
}

// resolveHost returns the address for a configured IP address, interface name or host name. A name
// that resolves only to loopback, like the host's own name in Debian's /etc/hosts, falls back to
// selectAddr.
func (env *addrEnv) resolveHost(host string) (netip.Addr, error) {
	if address, err := netip.ParseAddr(host); err == nil {
		return address.Unmap(), nil
	}
	for _, a := range env.interfaces {
		if a.name != host {
			continue
		}
		if !a.address().IsValid() {
			return netip.Addr{}, fmt.Errorf("advertise %.40q: the interface has no address: this host has %s", host, env.describe())
		}
		return a.address(), nil
	}
	found, err := env.lookup(host)
	if err != nil || len(found) == 0 {
		return netip.Addr{}, fmt.Errorf("advertise %.40q: no such interface or host name: this host has %s", host, env.describe())
	}
	var other netip.Addr
	for _, text := range found {
		address, err := netip.ParseAddr(text)
		if err != nil || address.IsLoopback() || address.IsLinkLocalUnicast() {
			continue
		}
		if address = address.Unmap(); address.Is4() {
			return address, nil
		}
		other = address
	}
	if other.IsValid() {
		return other, nil
	}
	return env.selectAddr()
}

// Addrs are the addresses that a node advertises.
type Addrs struct {
	RPC            string     // host:port
	Gossip         string     // IP or IP:port; empty means the gossip bind address
	HTTP           string     // host:port of the API
	Tasks          netip.Addr // where the ports of tasks are published
	autoSelected   bool       // RPC is derived from the host's addresses and changes with them
	gossipFallback error      // the lookup error, if Gossip fell back to the previous address
}

// selectAddrs decides which addresses to advertise. rpc and http are the listen addresses. The
// templates in c must already be expanded.
func (env *addrEnv) selectAddrs(c *config.Agent, rpc, http net.Addr) (Addrs, error) {
	addrs := Addrs{HTTP: http.String()}
	host, port, _ := net.SplitHostPort(rpc.String())
	bound, _ := netip.ParseAddr(host)
	var at netip.Addr // the RPC address, if it belongs to this host
	if c.Advertise.RPC == "" {
		if at = bound.Unmap(); !at.IsValid() || at.IsUnspecified() {
			var err error
			if at, err = env.selectAddr(); err != nil {
				return Addrs{}, err
			}
			addrs.autoSelected = true
		}
		addrs.RPC = net.JoinHostPort(at.String(), port)
	} else {
		host, configuredPort := config.SplitAddress(c.Advertise.RPC)
		if configuredPort != "" {
			port = configuredPort
		}
		address, err := env.resolveHost(host)
		isInterface := env.hasInterface(host)
		if _, parseErr := netip.ParseAddr(host); parseErr == nil || isInterface {
			if err != nil {
				return Addrs{}, err
			}
			host, addrs.autoSelected = address.String(), isInterface
		} // otherwise other nodes resolve the name, and may succeed where this host fails
		if err == nil && env.owns(address) {
			at = address
		}
		addrs.RPC = net.JoinHostPort(host, port)
	}
	if err := env.selectOtherAddrs(&addrs, c, at, bound); err != nil {
		return Addrs{}, err
	}
	return addrs, nil
}

// selectOtherAddrs fills in the gossip, HTTP and task addresses. at is the RPC address if that
// belongs to this host.
func (env *addrEnv) selectOtherAddrs(addrs *Addrs, c *config.Agent, at, bound netip.Addr) error {
	local := func() (netip.Addr, error) {
		if at.IsValid() {
			return at, nil
		}
		return env.selectAddr()
	}
	bindHost, _, _ := net.SplitHostPort(c.SerfAddress())
	if host, port := config.SplitAddress(c.Advertise.Serf); host != "" {
		address, err := env.resolveHost(host)
		if err != nil && env.previousGossip.IsValid() && !env.hasInterface(host) { // DNS may be down for a while, as after a power cut
			address, addrs.gossipFallback, err = env.previousGossip, err, nil
		}
		if err != nil {
			return err
		}
		if addrs.Gossip = address.String(); port != "" {
			addrs.Gossip = net.JoinHostPort(addrs.Gossip, port)
		}
	} else if ip, err := netip.ParseAddr(bindHost); err != nil || ip.IsUnspecified() {
		address, err := local()
		if err != nil {
			return err
		}
		addrs.Gossip = address.String()
	}
	if host, port := config.SplitAddress(c.Advertise.HTTP); host != "" {
		if address, err := env.resolveHost(host); err == nil {
			host = address.String()
		}
		if port == "" {
			_, port, _ = net.SplitHostPort(addrs.HTTP)
		}
		addrs.HTTP = net.JoinHostPort(host, port)
	} else if host, port, _ := net.SplitHostPort(addrs.HTTP); host == "0.0.0.0" || host == "::" {
		address, err := local()
		if err != nil {
			return err
		}
		addrs.HTTP = net.JoinHostPort(address.String(), port)
	}
	if ip, err := netip.ParseAddr(c.Bind); err == nil && !ip.IsUnspecified() {
		addrs.Tasks = ip
		return nil
	}
	var err error
	addrs.Tasks, err = local()
	return err
}
