package advertise

import (
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"

	"github.com/cluster/cluster/agent/config"
)

// addrEnv are what addresses are chosen from: this machine's network, and who is known in it.
type addrEnv struct {
	interfaces     []netInterface
	defaultSource  netip.Addr                          // from which this machine speaks to the world; invalid without a default route
	peerSources    []netip.Addr                        // from which it speaks to the nodes that it knows
	previous       netip.Addr                          // what others were told of this node last; invalid: nothing
	previousGossip netip.Addr                          // likewise, for gossip
	lookup         func(host string) ([]string, error) // of names
}

// netInterface is a network interface that is up, without loopback. Its addresses are in the kernel's order, the first one being
// the one that it speaks from.
type netInterface struct {
	name      string
	addresses []netip.Addr
}

// address is where others reach this machine through the interface: of several addresses the first, IPv4 before IPv6.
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

// isVirtual reports whether the interface leads to containers and virtual machines of this machine alone.
func (i netInterface) isVirtual() bool {
	return slices.ContainsFunc([]string{"docker", "br-", "veth", "virbr", "cni", "podman", "lxcbr", "lxdbr", "incusbr"},
		func(prefix string) bool { return strings.HasPrefix(i.name, prefix) })
}

// owns reports whether the address is this machine's.
func (env *addrEnv) owns(address netip.Addr) bool {
	return address.IsLoopback() || slices.ContainsFunc(env.interfaces, func(a netInterface) bool { return slices.Contains(a.addresses, address) })
}

func (env *addrEnv) hasInterface(name string) bool {
	return slices.ContainsFunc(env.interfaces, func(a netInterface) bool { return a.name == name })
}

// externalInterfaces are the interfaces at which others may reach this machine.
func (env *addrEnv) externalInterfaces() []netInterface {
	return slices.DeleteFunc(slices.Clone(env.interfaces), func(a netInterface) bool { return a.isVirtual() || !a.address().IsValid() })
}

// describe names the addresses that there are, for people.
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

// selectAddr is the address at which others reach this machine, as far as it can know that: the one from which it speaks to the nodes
// that it knows, whatever a tunnel has made of the default route; the one that it told before; the default route's; the only one. IPv4
// comes first. Without any network it is loopback, until there is one.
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
	case len(ipv4) == 1: // not every machine that has a way out by IPv6 has others that speak it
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

// resolveHost is the address that a configured host means here: itself, an interface's, or a name's. A name that is this machine itself to
// itself, as Debian has it in /etc/hosts, means the best one.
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

// Addrs is where others are told to find this node.
type Addrs struct {
	RPC            string     // host:port of port 4647
	Gossip         string     // IP or IP:port; "": where gossip is bound
	HTTP           string     // host:port of the API
	Tasks          netip.Addr // on which tasks' ports are published
	autoSelected   bool       // the machine's addresses decide on it, so that it changes with them
	gossipFallback error      // why gossip is where it was told last, and not where the configured name leads; nil: it is not so
}

// selectAddrs decides where others find this node. rpc and http are where these listen. The configuration has been through expand.
func (env *addrEnv) selectAddrs(c *config.Agent, rpc, http net.Addr) (Addrs, error) {
	addrs := Addrs{HTTP: http.String()}
	host, port, _ := net.SplitHostPort(rpc.String())
	bound, _ := netip.ParseAddr(host)
	var at netip.Addr // of port 4647, if that is an address of this machine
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
		} // else others look the name up themselves, and may find it where this machine does not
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

// selectOtherAddrs adds the addresses of gossip, of the API and of tasks. at is port 4647's, where that is this machine's own.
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
		if err != nil && env.previousGossip.IsValid() && !env.hasInterface(host) { // names may be away for a while, as after a power cut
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
