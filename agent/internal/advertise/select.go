package advertise

import (
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"

	"github.com/cluster/cluster/agent/config"
)

// surroundings are what addresses are chosen from: this machine's network, and who is known in it.
type surroundings struct {
	adapters []adapter
	route    netip.Addr                          // from which this machine speaks to the world; invalid without a default route
	toward   []netip.Addr                        // from which it speaks to the nodes that it knows
	told     netip.Addr                          // what others were told of this node last; invalid: nothing
	gossiped netip.Addr                          // likewise, for gossip
	lookup   func(host string) ([]string, error) // of names
}

// adapter is a network interface that is up, without loopback. Its addresses are in the kernel's order, the first one being
// the one that it speaks from.
type adapter struct {
	name      string
	addresses []netip.Addr
}

// address is where others reach this machine through the interface: of several addresses the first, IPv4 before IPv6.
func (a adapter) address() netip.Addr {
	for _, is4 := range []bool{true, false} {
		for _, address := range a.addresses {
			if address.Is4() == is4 && !address.IsLinkLocalUnicast() {
				return address
			}
		}
	}
	return netip.Addr{}
}

// inner reports whether the interface leads to containers and virtual machines of this machine alone.
func (a adapter) inner() bool {
	return slices.ContainsFunc([]string{"docker", "br-", "veth", "virbr", "cni", "podman", "lxcbr", "lxdbr", "incusbr"},
		func(beginning string) bool { return strings.HasPrefix(a.name, beginning) })
}

// owns reports whether the address is this machine's.
func (s *surroundings) owns(address netip.Addr) bool {
	return address.IsLoopback() || slices.ContainsFunc(s.adapters, func(a adapter) bool { return slices.Contains(a.addresses, address) })
}

func (s *surroundings) hasInterface(name string) bool {
	return slices.ContainsFunc(s.adapters, func(a adapter) bool { return a.name == name })
}

// outer are the interfaces at which others may reach this machine.
func (s *surroundings) outer() []adapter {
	return slices.DeleteFunc(slices.Clone(s.adapters), func(a adapter) bool { return a.inner() || !a.address().IsValid() })
}

// list names the addresses that there are, for people.
func (s *surroundings) list() string {
	var all []string
	for _, a := range s.outer() {
		all = append(all, fmt.Sprintf("%s (%s)", a.address(), a.name))
	}
	if len(all) == 0 {
		return "only loopback addresses"
	}
	return strings.Join(all, ", ")
}

// best is the address at which others reach this machine, as far as it can know that: the one from which it speaks to the nodes
// that it knows, whatever a tunnel has made of the default route; the one that it told before; the default route's; the only one. IPv4
// comes first. Without any network it is loopback, until there is one.
func (s *surroundings) best() (netip.Addr, error) {
	usable := func(a netip.Addr) bool {
		return a.IsValid() && !a.IsLoopback() && !a.IsUnspecified() && !a.IsLinkLocalUnicast()
	}
	count := map[netip.Addr]int{}
	var near netip.Addr
	for _, a := range s.toward {
		if !usable(a) {
			continue
		}
		if count[a]++; count[a] > count[near] || count[a] == count[near] && a == s.route {
			near = a
		}
	}
	outer := s.outer()
	four := slices.DeleteFunc(slices.Clone(outer), func(a adapter) bool { return !a.address().Is4() })
	switch {
	case near.IsValid():
		return near, nil
	case usable(s.told) && s.owns(s.told):
		return s.told, nil
	case usable(s.route) && s.route.Is4():
		return s.route, nil
	case len(four) == 1: // not every machine that has a way out by IPv6 has others that speak it
		return four[0].address(), nil
	case usable(s.route):
		return s.route, nil
	case len(outer) == 1:
		return outer[0].address(), nil
	case len(outer) == 0 || s.told.IsLoopback():
		return netip.AddrFrom4([4]byte{127, 0, 0, 1}), nil
	}
	return netip.Addr{}, fmt.Errorf("find the address to advertise: this host has no default route; it has %s: choose one with -advertise", s.list())
}

// meant is the address that a configured host means here: itself, an interface's, or a name's. A name that is this machine itself to
// itself, as Debian has it in /etc/hosts, means the best one.
func (s *surroundings) meant(host string) (netip.Addr, error) {
	if address, err := netip.ParseAddr(host); err == nil {
		return address.Unmap(), nil
	}
	for _, a := range s.adapters {
		if a.name != host {
			continue
		}
		if !a.address().IsValid() {
			return netip.Addr{}, fmt.Errorf("advertise %.40q: the interface has no address: this host has %s", host, s.list())
		}
		return a.address(), nil
	}
	found, err := s.lookup(host)
	if err != nil || len(found) == 0 {
		return netip.Addr{}, fmt.Errorf("advertise %.40q: no such interface or host name: this host has %s", host, s.list())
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
	return s.best()
}

// Addrs is where others are told to find this node.
type Addrs struct {
	RPC    string     // host:port of port 4647
	Gossip string     // IP or IP:port; "": where gossip is bound
	HTTP   string     // host:port of the API
	Tasks  netip.Addr // on which tasks' ports are published
	found  bool       // the machine's addresses decide on it, so that it changes with them
	lost   error      // why gossip is where it was told last, and not where the configured name leads; nil: it is not so
}

// tell decides where others find this node. rpc and http are where these listen. The configuration has been through expand.
func (s *surroundings) tell(c *config.Agent, rpc, http net.Addr) (Addrs, error) {
	t := Addrs{HTTP: http.String()}
	host, port, _ := net.SplitHostPort(rpc.String())
	bound, _ := netip.ParseAddr(host)
	var at netip.Addr // of port 4647, if that is an address of this machine
	if c.Advertise.RPC == "" {
		if at = bound.Unmap(); !at.IsValid() || at.IsUnspecified() {
			var err error
			if at, err = s.best(); err != nil {
				return Addrs{}, err
			}
			t.found = true
		}
		t.RPC = net.JoinHostPort(at.String(), port)
	} else {
		host, wanted := config.SplitAddress(c.Advertise.RPC)
		if wanted != "" {
			port = wanted
		}
		address, err := s.meant(host)
		isInterface := s.hasInterface(host)
		if _, no := netip.ParseAddr(host); no == nil || isInterface {
			if err != nil {
				return Addrs{}, err
			}
			host, t.found = address.String(), isInterface
		} // else others look the name up themselves, and may find it where this machine does not
		if err == nil && s.owns(address) {
			at = address
		}
		t.RPC = net.JoinHostPort(host, port)
	}
	if err := s.tellOthers(&t, c, at, bound); err != nil {
		return Addrs{}, err
	}
	return t, nil
}

// tellOthers adds the addresses of gossip, of the API and of tasks. at is port 4647's, where that is this machine's own.
func (s *surroundings) tellOthers(t *Addrs, c *config.Agent, at, bound netip.Addr) error {
	own := func() (netip.Addr, error) {
		if at.IsValid() {
			return at, nil
		}
		return s.best()
	}
	listens, _, _ := net.SplitHostPort(c.SerfAddress())
	if host, port := config.SplitAddress(c.Advertise.Serf); host != "" {
		address, err := s.meant(host)
		if err != nil && s.gossiped.IsValid() && !s.hasInterface(host) { // names may be away for a while, as after a power cut
			address, t.lost, err = s.gossiped, err, nil
		}
		if err != nil {
			return err
		}
		if t.Gossip = address.String(); port != "" {
			t.Gossip = net.JoinHostPort(t.Gossip, port)
		}
	} else if ip, err := netip.ParseAddr(listens); err != nil || ip.IsUnspecified() {
		address, err := own()
		if err != nil {
			return err
		}
		t.Gossip = address.String()
	}
	if host, port := config.SplitAddress(c.Advertise.HTTP); host != "" {
		if address, err := s.meant(host); err == nil {
			host = address.String()
		}
		if port == "" {
			_, port, _ = net.SplitHostPort(t.HTTP)
		}
		t.HTTP = net.JoinHostPort(host, port)
	} else if host, port, _ := net.SplitHostPort(t.HTTP); host == "0.0.0.0" || host == "::" {
		address, err := own()
		if err != nil {
			return err
		}
		t.HTTP = net.JoinHostPort(address.String(), port)
	}
	if ip, err := netip.ParseAddr(c.Bind); err == nil && !ip.IsUnspecified() {
		t.Tasks = ip
		return nil
	}
	var err error
	t.Tasks, err = own()
	return err
}
