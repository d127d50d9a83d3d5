// This file assigns virtual IPs to services.

package allocnet

import (
	"encoding/binary"
	"encoding/json"
	"hash/fnv"
	"log/slog"
	"net/netip"
	"os"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/files/atomicfile"
	"github.com/cluster/cluster/internal/files/diskio"
)

// serviceRange contains the virtual IPs of services. They are local to a node, whose kernel
// balances them across the instances, so nodes need not agree and no routed network can conflict.
// The rest of 169.254.0.0/16 is left to cloud metadata services.
var serviceRange = netip.MustParsePrefix("169.254.64.0/18")

// serviceIPAllocator assigns and persists the virtual IPs of services on this node. An assignment
// lasts as long as the range has room, because some clients never resolve a name again.
type serviceIPAllocator struct {
	file     string
	cache    diskio.Cache
	log      *slog.Logger
	assigned map[cluster.ServiceName]netip.Addr
}

// newServiceIPAllocator loads the saved assignments. If they are unreadable, addresses are assigned
// again, mostly as before.
func newServiceIPAllocator(file string, log *slog.Logger) *serviceIPAllocator {
	s := &serviceIPAllocator{file: file, log: log, assigned: map[cluster.ServiceName]netip.Addr{}}
	saved := map[string]map[string]netip.Addr{} // by namespace and name
	err := atomicfile.ReadJSON(file, &saved)
	if os.IsNotExist(err) {
		return s
	}
	if err != nil {
		log.Warn("cannot read the services' virtual IPs; assigning new ones", "err", err)
		return s
	}
	for namespace, names := range saved {
		for name, address := range names {
			if serviceRange.Contains(address) {
				s.assigned[cluster.ServiceName{Namespace: namespace, Service: name}] = address
			}
		}
	}
	return s
}

// assign gives addresses to the services that have none, and returns all assignments. If the range
// is exhausted, some services get none.
func (a *serviceIPAllocator) assign(all []cluster.VIPService) map[cluster.ServiceName]netip.Addr {
	assigned, changed := assignServiceIPs(a.assigned, all)
	if !changed {
		return assigned
	}
	a.assigned = assigned
	saved := map[string]map[string]netip.Addr{}
	for name, address := range assigned {
		if saved[name.Namespace] == nil {
			saved[name.Namespace] = map[string]netip.Addr{}
		}
		saved[name.Namespace][name.Service] = address
	}
	text, err := json.Marshal(saved)
	if err == nil {
		err = a.cache.Write(a.file, text)
	}
	if err != nil {
		a.log.Warn("cannot save the services' virtual IPs; they may change when this node restarts", "err", err)
	}
	return assigned
}

// assignServiceIPs computes the assignments. The search for a free address starts at a hash of the
// service name, so most services get the same address on every node and every time. Addresses of
// removed services are kept until the range is full.
func assignServiceIPs(have map[cluster.ServiceName]netip.Addr, all []cluster.VIPService) (assigned map[cluster.ServiceName]netip.Addr, changed bool) {
	var missing []cluster.ServiceName
	for _, s := range all {
		if _, ok := have[s.ServiceName]; !ok {
			missing = append(missing, s.ServiceName)
		}
	}
	if len(missing) == 0 {
		return have, false
	}
	capacity := uint32(1)<<(32-serviceRange.Bits()) - 2 // excluding the first and last address
	assigned = make(map[cluster.ServiceName]netip.Addr, len(have)+len(missing))
	taken := make(map[netip.Addr]bool, len(have)+len(missing))
	keep := func(name cluster.ServiceName) {
		if address, ok := have[name]; ok && !taken[address] {
			assigned[name], taken[address] = address, true
		}
	}
	for _, s := range all {
		keep(s.ServiceName)
	}
	if len(have)+len(missing) <= int(capacity) {
		for name := range have {
			keep(name)
		}
	}
	base := serviceRange.Addr().As4()
	first := binary.BigEndian.Uint32(base[:]) + 1
	for _, name := range missing {
		if len(taken) == int(capacity) {
			break
		}
		h := fnv.New32a()
		h.Write([]byte(name.Namespace + "/" + name.Service))
		for at := h.Sum32() % capacity; ; at = (at + 1) % capacity {
			var raw [4]byte
			binary.BigEndian.PutUint32(raw[:], first+at)
			if address := netip.AddrFrom4(raw); !taken[address] {
				assigned[name], taken[address] = address, true
				break
			}
		}
	}
	return assigned, true
}
