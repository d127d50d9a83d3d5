// This file shares port 53 of the node's own addresses, at which Docker Engine's containers query the
// agent, with a DNS server on the host network. Ports are rewritten as in dns_redirect_linux.go.

package network

import (
	"fmt"
	"net/netip"
	"slices"
	"sync"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"
)

// SharedDNSPort delivers the queries for port 53 of some host addresses to RedirectedDNSPort: always
// those from Docker's bridges, and the others unless a socket has port 53. The rules outlive the agent,
// and do nothing while no socket has RedirectedDNSPort. It is not safe for concurrent use.
type SharedDNSPort struct {
	table     nftTable
	load      sync.Once // reads the previous agent's addresses
	addresses []netip.Addr
}

// setDNSAddrs holds the addresses whose port 53 is shared.
const setDNSAddrs = "addresses"

// NewSharedDNSPort does not change the host. prefix is as in Config.
func NewSharedDNSPort(prefix string) *SharedDNSPort {
	return &SharedDNSPort{table: nftTable{name: prefix + "dns"}}
}

// Addresses returns the addresses that this or a previous agent has added.
func (s *SharedDNSPort) Addresses() []netip.Addr {
	s.load.Do(func() {
		conn, err := nftables.New()
		if err != nil {
			return
		}
		for _, v := range []addrFamily{v4, v6} {
			table := &nftables.Table{Name: s.table.name, Family: nftables.TableFamilyINet}
			elements, _ := conn.GetSetElements(&nftables.Set{Table: table, Name: setDNSAddrs + v.suffix, KeyType: v.addrType}) // none without the table
			for _, e := range elements {
				if a, ok := netip.AddrFromSlice(e.Key); ok {
					s.addresses = append(s.addresses, a)
				}
			}
		}
	})
	return s.addresses
}

// Add shares port 53 of an address. After an error, nothing has changed.
func (s *SharedDNSPort) Add(a netip.Addr) error {
	all := append(slices.Clip(s.Addresses()), a)
	if err := s.write(all); err != nil {
		return fmt.Errorf("redirect DNS queries for %s: %w", a, err)
	}
	s.addresses = all
	return nil
}

// Restore writes the rules again if another program has removed them.
func (s *SharedDNSPort) Restore() error {
	if len(s.Addresses()) == 0 || s.table.rules > 0 && s.table.isIntact() {
		return nil
	}
	if err := s.write(s.addresses); err != nil {
		return fmt.Errorf("restore the redirection of DNS queries: %w", err)
	}
	return nil
}

// Remove removes the rules.
func (s *SharedDNSPort) Remove() error {
	if len(s.Addresses()) == 0 {
		return nil
	}
	s.addresses = nil
	return s.table.remove()
}

func (s *SharedDNSPort) write(addresses []netip.Addr) error {
	t := &s.table
	conn, err := t.replace()
	if err != nil {
		return err
	}
	accept := verdictExpr(expr.VerdictAccept, "")
	share := t.addChain(conn, "share", "", nil, nil)
	queries, responses := t.addDNSChains(conn)
	protocols := []byte{unix.IPPROTO_TCP, unix.IPPROTO_UDP}
	for _, v := range []addrFamily{v4, v6} {
		if err := t.addSet(conn, nftables.Set{Name: setDNSAddrs + v.suffix, KeyType: v.addrType}); err != nil {
			return err
		}
		for _, protocol := range protocols {
			t.addRule(conn, queries, v.match(), matchPort(protocol, destinationPort, 53), v.destination(reg1), t.lookup(setDNSAddrs, v), verdictExpr(expr.VerdictGoto, share.Name))
			t.addRule(conn, responses, v.match(), matchPort(protocol, sourcePort, RedirectedDNSPort), v.source(reg1), t.lookup(setDNSAddrs, v), setPort(protocol, sourcePort, 53))
		}
	}
	t.addRule(conn, share, matchIfname(expr.CmpOpNeq, expr.MetaKeyIIFNAME, "docker*"), matchIfname(expr.CmpOpNeq, expr.MetaKeyIIFNAME, "br-*"), matchSocket(), accept)
	for _, protocol := range protocols {
		t.addRule(conn, share, matchL4Proto(protocol), setPort(protocol, destinationPort, RedirectedDNSPort), matchSocket(), accept)
		t.addRule(conn, share, matchL4Proto(protocol), setPort(protocol, destinationPort, 53)) // no agent listens
	}
	elements := map[elementKey]elementValue{}
	for _, a := range addresses {
		elements[elementKey{familySet(setDNSAddrs, a), addrBytes(a)}] = elementValue{}
	}
	return t.commit(conn, elements)
}
