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

// serviceAddresses remembers which service has which address here. One that has been answered once stays for as long as there is room: some clients never ask
// again.
type serviceAddresses struct {
	file  string
	log   *slog.Logger
	given map[cluster.ServiceName]netip.Addr
}

// openServiceAddresses reads what earlier processes gave. What cannot be read is given anew, mostly as before.
func openServiceAddresses(file string, log *slog.Logger) *serviceAddresses {
	s := &serviceAddresses{file: file, log: log, given: map[cluster.ServiceName]netip.Addr{}}
	text, err := os.ReadFile(file)
	if os.IsNotExist(err) {
		return s
	}
	kept := map[string]map[string]netip.Addr{} // by namespace and name
	if err == nil {
		err = json.Unmarshal(text, &kept)
	}
	if err != nil {
		log.Warn("cannot read the services' virtual IPs; assigning new ones", "err", err)
		return s
	}
	for namespace, names := range kept {
		for name, address := range names {
			if serviceRange.Contains(address) {
				s.given[cluster.ServiceName{Namespace: namespace, Service: name}] = address
			}
		}
	}
	return s
}

// of gives addresses to the services that have none. Where there are more than the range has, some get none.
func (s *serviceAddresses) of(all []cluster.ServiceWithin) map[cluster.ServiceName]netip.Addr {
	given, changed := giveAddresses(s.given, all)
	if !changed {
		return given
	}
	s.given = given
	kept := map[string]map[string]netip.Addr{}
	for name, address := range given {
		if kept[name.Namespace] == nil {
			kept[name.Namespace] = map[string]netip.Addr{}
		}
		kept[name.Namespace][name.Service] = address
	}
	text, err := json.Marshal(kept)
	if err == nil {
		err = link.WriteFile(s.file, text)
	}
	if err != nil {
		s.log.Warn("cannot save the services' virtual IPs; they may change when this node restarts", "err", err)
	}
	return given
}

// giveAddresses decides which service has which address. Each begins to look where its name says, so that most get the same on every node and at
// every time. Those of services that are gone are kept until a new one finds no room.
func giveAddresses(have map[cluster.ServiceName]netip.Addr, all []cluster.ServiceWithin) (given map[cluster.ServiceName]netip.Addr, changed bool) {
	var wanting []cluster.ServiceName
	for _, s := range all {
		if _, ok := have[s.ServiceName]; !ok {
			wanting = append(wanting, s.ServiceName)
		}
	}
	if len(wanting) == 0 {
		return have, false
	}
	room := uint32(1)<<(32-serviceRange.Bits()) - 2 // without the first and the last
	given = make(map[cluster.ServiceName]netip.Addr, len(have)+len(wanting))
	taken := make(map[netip.Addr]bool, len(have)+len(wanting))
	keep := func(name cluster.ServiceName) {
		if address, ok := have[name]; ok && !taken[address] {
			given[name], taken[address] = address, true
		}
	}
	for _, s := range all {
		keep(s.ServiceName)
	}
	if len(have)+len(wanting) <= int(room) {
		for name := range have {
			keep(name)
		}
	}
	base := serviceRange.Addr().As4()
	first := binary.BigEndian.Uint32(base[:]) + 1
	for _, name := range wanting {
		if len(taken) == int(room) {
			break
		}
		h := fnv.New32a()
		h.Write([]byte(name.Namespace + "/" + name.Service))
		for at := h.Sum32() % room; ; at = (at + 1) % room {
			var raw [4]byte
			binary.BigEndian.PutUint32(raw[:], first+at)
			if address := netip.AddrFrom4(raw); !taken[address] {
				given[name], taken[address] = address, true
				break
			}
		}
	}
	return given, true
}
