package allocnet

import (
	"encoding/binary"
	"encoding/json"
	"hash/fnv"
	"log/slog"
	"net/netip"
	"os"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/link"
)

// serviceRange has the addresses at which allocations of a node find services. They mean something on their node alone, where the kernel leads them to the
// instances: so nodes need not agree, and no network of others can have them. The rest of 169.254.0.0/16 is left to what clouds answer there.
var serviceRange = netip.MustParsePrefix("169.254.64.0/18")

// serviceIPAllocator remembers which service has which address here. One that has been answered once stays for as long as there is room: some clients never ask
// again.
type serviceIPAllocator struct {
	file     string
	log      *slog.Logger
	assigned map[cluster.ServiceName]netip.Addr
}

// newServiceIPAllocator reads what earlier processes gave. What cannot be read is given anew, mostly as before.
func newServiceIPAllocator(file string, log *slog.Logger) *serviceIPAllocator {
	s := &serviceIPAllocator{file: file, log: log, assigned: map[cluster.ServiceName]netip.Addr{}}
	text, err := os.ReadFile(file)
	if os.IsNotExist(err) {
		return s
	}
	saved := map[string]map[string]netip.Addr{} // by namespace and name
	if err == nil {
		err = json.Unmarshal(text, &saved)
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

// assign gives addresses to the services that have none. Where there are more than the range has, some get none.
func (a *serviceIPAllocator) assign(all []cluster.ServiceWithin) map[cluster.ServiceName]netip.Addr {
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
		err = link.WriteFile(a.file, text)
	}
	if err != nil {
		a.log.Warn("cannot save the services' virtual IPs; they may change when this node restarts", "err", err)
	}
	return assigned
}

// assignServiceIPs decides which service has which address. Each begins to look where its name says, so that most get the same on every node and at
// every time. Those of services that are gone are kept until a new one finds no room.
func assignServiceIPs(have map[cluster.ServiceName]netip.Addr, all []cluster.ServiceWithin) (assigned map[cluster.ServiceName]netip.Addr, changed bool) {
	var missing []cluster.ServiceName
	for _, s := range all {
		if _, ok := have[s.ServiceName]; !ok {
			missing = append(missing, s.ServiceName)
		}
	}
	if len(missing) == 0 {
		return have, false
	}
	capacity := uint32(1)<<(32-serviceRange.Bits()) - 2 // without the first and the last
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
