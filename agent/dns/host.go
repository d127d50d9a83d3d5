package dns

import (
	"net"
	"net/netip"
	"sync"
	"sync/atomic"
	"time"
)

// hostInfo knows the addresses of this machine and the networks on it. The zero value looks when it is asked.
type hostInfo struct {
	mu     sync.Mutex // of who looks
	cached atomic.Pointer[hostAddrs]
}

// hostAddrs are what the machine had at a time.
type hostAddrs struct {
	at       time.Time
	own      map[netip.Addr]bool
	networks []netip.Prefix // that exist only inside the machine
}

// hostRefreshInterval is how often interfaces are looked at, as long as somebody asks.
const hostRefreshInterval = 5 * time.Second

func (h *hostInfo) addrs() *hostAddrs {
	addrs := h.cached.Load()
	if addrs != nil && time.Since(addrs.at) < hostRefreshInterval {
		return addrs
	}
	if !h.mu.TryLock() {
		if addrs != nil {
			return addrs // somebody else is looking
		}
		h.mu.Lock()
	}
	defer h.mu.Unlock()
	addrs = readHostAddrs()
	h.cached.Store(addrs)
	return addrs
}

// isOwn reports whether the address is one of this machine.
func (h *hostInfo) isOwn(a netip.Addr) bool { return a.IsLoopback() || h.addrs().own[a.WithZone("")] }

// isLocalClient reports whether a packet from the address comes from this machine or a container on it.
func (h *hostInfo) isLocalClient(a netip.Addr) bool {
	if a.IsLoopback() {
		return true
	}
	if !a.IsValid() {
		return false
	}
	a = a.WithZone("")
	addrs := h.addrs()
	if addrs.own[a] {
		return true
	}
	for _, network := range addrs.networks {
		if network.Contains(a) {
			return true
		}
	}
	return false
}

// readHostAddrs reads the interfaces.
func readHostAddrs() *hostAddrs {
	addrs := &hostAddrs{at: time.Now(), own: map[netip.Addr]bool{}}
	interfaces, err := net.Interfaces()
	if err != nil {
		return addrs
	}
	all, _ := listLinks() // without them nobody but ourselves is near
	inside := internalBridges(all)
	for _, i := range interfaces {
		all, err := i.Addrs()
		if err != nil {
			continue
		}
		for _, one := range all {
			prefix, err := netip.ParsePrefix(one.String())
			if err != nil {
				continue
			}
			addrs.own[prefix.Addr().Unmap()] = true
			if inside[i.Index] && !prefix.Addr().IsLinkLocalUnicast() {
				addrs.networks = append(addrs.networks, prefix.Masked())
			}
		}
	}
	return addrs
}

// linkInfo is an interface. The kind is "" for a card, and for loopback.
type linkInfo struct {
	index, master int
	kind          string
}

// internalBridges are the bridges, by index, that join only what is on this machine: containers and virtual machines. A
// bridge with a network card, or with what rests on one or is a tunnel, is a part of the network outside.
func internalBridges(all []linkInfo) map[int]bool {
	inside := map[int]bool{}
	for _, l := range all {
		if l.kind == "bridge" {
			inside[l.index] = true
		}
	}
	for _, l := range all {
		switch l.kind {
		case "veth", "tun", "dummy":
		default:
			delete(inside, l.master)
		}
	}
	return inside
}
