// This file provides DNS to containers on port 53.

package nodedns

import (
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"syscall"

	"github.com/cluster/cluster/agent/network"
	"github.com/cluster/cluster/internal/lists"
)

// ContainerResolver chooses the DNS addresses for containers and listens on them on demand.
// Containers can only query port 53, which the node opens only once it has containers. The zero
// value returns errors until Enable is called.
type ContainerResolver struct {
	mu        sync.Mutex
	node      func() netip.Addr
	listen    func(address string) error // nil before Enable
	listening map[netip.Addr]bool
	server    *Server                // nil before AllowSharing
	shared    *network.SharedDNSPort // nil before AllowSharing
}

// Enable activates the resolver. node returns the node's address, and listen adds an address to the
// DNS server.
func (r *ContainerResolver) Enable(node func() netip.Addr, listen func(address string) error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.node, r.listen, r.listening = node, listen, map[netip.Addr]bool{}
}

// AllowSharing lets SharePort work. server is the one that Enable's function adds addresses to.
func (r *ContainerResolver) AllowSharing(server *Server, shared *network.SharedDNSPort) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.server, r.shared = server, shared
}

// SharePort implements docker.Config.ShareDNSPort. It replaces the sockets on port 53 by a redirection,
// except where the agent's configuration asks for that port.
func (r *ContainerResolver) SharePort() error {
	r.mu.Lock()
	defer r.mu.Unlock()
	for a := range r.listening {
		direct, redirected := netip.AddrPortFrom(a, 53).String(), netip.AddrPortFrom(a, network.RedirectedDNSPort).String()
		if r.shared == nil || r.isSharedLocked(a) || Covers(r.server.cfg.Address, direct) {
			continue
		}
		if err := r.server.Listen(redirected); err != nil {
			return err
		}
		if err := r.shared.Add(a); err != nil {
			r.server.StopListening(redirected)
			return err
		}
		r.server.StopListening(direct)
	}
	return nil
}

// RemoveRules removes the redirection. Only an agent that no other will follow may call it.
func (r *ContainerResolver) RemoveRules() error {
	r.mu.Lock()
	defer r.mu.Unlock()
	if len(r.listening) == 0 || r.shared == nil {
		return nil
	}
	return r.shared.Remove()
}

func (r *ContainerResolver) isSharedLocked(a netip.Addr) bool {
	return r.shared != nil && slices.Contains(r.shared.Addresses(), a)
}

// Addresses implements docker.Config.Resolvers. It prefers the node's address, which all container
// networks can reach. It uses a gateway of the engine's default network if that address is
// unavailable or is loopback, and adds one if it is IPv6, because most container networks have only
// IPv4.
func (r *ContainerResolver) Addresses(gateways []netip.Addr) ([]netip.Addr, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.listen == nil {
		return nil, errors.New("containers query port 53, which the agent does not open with `ports { dns = 0 }`: set dns = 8600")
	}
	if r.shared != nil {
		if err := r.shared.Restore(); err != nil {
			return nil, err
		}
	}
	var found []netip.Addr
	var problems []string
	use := func(a netip.Addr) {
		if err := r.listenLocked(a); err != nil {
			problems = append(problems, err.Error())
		} else {
			found = append(found, a)
		}
	}
	if node := r.node(); isReachable(node) {
		use(node)
	} else {
		problems = append(problems, fmt.Sprintf("containers cannot reach this node's address %s: choose another with -bind", node))
	}
	for _, is4 := range []bool{true, false} {
		for _, gateway := range gateways {
			served := slices.ContainsFunc(found, func(a netip.Addr) bool { return a.Is4() || !is4 })
			if !served && gateway.Is4() == is4 && isReachable(gateway) {
				use(gateway)
			}
		}
	}
	if len(found) == 0 {
		return nil, errors.New(strings.Join(problems, "; "))
	}
	// IPv4 first: an unreachable resolver costs nothing at the end of the list.
	lists.SortStable(found, func(a, b netip.Addr) int { return a.BitLen() - b.BitLen() })
	return found, nil
}

// isReachable reports whether the address also refers to this host from another network namespace.
func isReachable(a netip.Addr) bool {
	return a.IsValid() && !a.IsUnspecified() && !a.IsLoopback() && !a.IsLinkLocalUnicast()
}

// listenLocked listens for queries to port 53 of the address, unless it already does.
func (r *ContainerResolver) listenLocked(a netip.Addr) error {
	if r.listening[a] {
		return nil
	}
	address := netip.AddrPortFrom(a, 53).String()
	if r.isSharedLocked(a) {
		address = netip.AddrPortFrom(a, network.RedirectedDNSPort).String()
	}
	err := r.listen(address)
	switch {
	case err == nil:
		r.listening[a] = true
	case errors.Is(err, syscall.EADDRINUSE):
		return fmt.Errorf("listen for DNS on %s: the port is in use: configure the other process not to listen on this address, or set dns_servers in the tasks", address)
	case errors.Is(err, syscall.EACCES):
		return fmt.Errorf("listen for DNS on %s: this user may not bind the port: run the agent as root or with CAP_NET_BIND_SERVICE", address)
	case errors.Is(err, syscall.EADDRNOTAVAIL):
		return fmt.Errorf("listen for DNS on %s: this host does not have that address", address)
	}
	return err
}
