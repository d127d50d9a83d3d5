// This file decides which clients are local and may use DNS forwarding.

package dns

import (
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cluster/cluster/agent/internal/hostaddr"
)

// hostInfo caches the host's addresses and internal networks. The zero value loads them on first
// use.
type hostInfo struct {
	mu     sync.Mutex // held while refreshing
	cached atomic.Pointer[hostAddrs]
}

// hostAddrs is a snapshot of the host's addresses.
type hostAddrs struct {
	at       time.Time
	own      map[netip.Addr]bool
	networks []netip.Prefix // that exist only inside the host
}

// hostRefreshInterval is the maximum age of the snapshot. It is refreshed on demand.
const hostRefreshInterval = 5 * time.Second

func (h *hostInfo) addrs() *hostAddrs {
	addrs := h.cached.Load()
	if addrs != nil && time.Since(addrs.at) < hostRefreshInterval {
		return addrs
	}
	if !h.mu.TryLock() {
		if addrs != nil {
			return addrs // another goroutine is refreshing
		}
		h.mu.Lock()
	}
	defer h.mu.Unlock()
	addrs = readHostAddrs()
	h.cached.Store(addrs)
	return addrs
}

// isOwn reports whether the address belongs to this host.
func (h *hostInfo) isOwn(a netip.Addr) bool { return a.IsLoopback() || h.addrs().own[a.WithZone("")] }

// isLocalClient reports whether the address belongs to this host or to a container on it.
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
	return slices.ContainsFunc(addrs.networks, func(network netip.Prefix) bool { return network.Contains(a) })
}

// readHostAddrs reads the addresses of all interfaces.
func readHostAddrs() *hostAddrs {
	addrs := &hostAddrs{at: time.Now(), own: map[netip.Addr]bool{}}
	prefixes, err := hostaddr.ByInterface()
	if err != nil {
		return addrs
	}
	all, _ := listLinks() // on failure, only the host itself counts as local
	inside := internalBridges(all)
	for index, own := range prefixes {
		for _, prefix := range own {
			addrs.own[prefix.Addr()] = true
			if inside[index] && !prefix.Addr().IsLinkLocalUnicast() {
				addrs.networks = append(addrs.networks, prefix.Masked())
			}
		}
	}
	return addrs
}

// linkInfo describes an interface. kind is "" for physical interfaces and loopback.
type linkInfo struct {
	index, master int
	kind          string
}

// internalBridges returns the indexes of bridges that connect only local containers and virtual
// machines. A bridge with a physical interface, an interface stacked on one, or a tunnel belongs to
// the external network.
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
