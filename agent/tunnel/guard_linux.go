// This file manages the guard: an nftables table that drops overlay traffic which would leave the
// host outside the tunnel. It depends on neither the tunnel's routing nor a running agent.

package tunnel

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"reflect"
	"slices"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"

	"github.com/cluster/cluster/cluster"
)

// guardState is used only by Run, and before and after it.
type guardState struct {
	wanted  bool         // the node has or had a tunnel
	written [][]expr.Any // nil if unknown
	warned  bool         // the last write failed, which was logged
}

// FailClosed blocks traffic to other nodes unless it goes through the tunnel, if a previous agent
// had one. It protects the tasks that start before Run, as after a reboot. Call it between
// [Tunnel.SetSubnet] and Run.
func (t *Tunnel) FailClosed() error {
	if loadTableNumber(t.config.Dir) == 0 {
		return nil
	}
	return t.syncGuard(t.subnet)
}

// syncGuard writes the guard unless it is intact. A failed write is only logged, because the tunnel
// also works on a kernel without nftables.
func (t *Tunnel) syncGuard(subnet cluster.Subnet) error {
	t.guard.wanted = true
	hostNetworks, err := t.overlappingRoutes(unix.RT_TABLE_UNSPEC, subnet)
	if err != nil {
		return err
	}
	rules := guardRules(t.config.Link, subnet.Range, hostNetworks)
	conn, chain := &nftables.Conn{}, t.guardChain()
	if reflect.DeepEqual(rules, t.guard.written) {
		if have, err := conn.GetRules(chain.Table, chain); err == nil && len(have) == len(rules) {
			return nil
		}
	}
	conn.DelTable(conn.AddTable(chain.Table)) // added first, so that the delete cannot fail
	conn.AddTable(chain.Table)
	conn.AddChain(chain)
	for _, rule := range rules {
		conn.AddRule(&nftables.Rule{Table: chain.Table, Chain: chain, Exprs: rule})
	}
	if err = conn.Flush(); err == nil {
		t.guard.written = rules
	} else if !t.guard.warned {
		t.config.Log.Warn("cannot write the tunnel's firewall rules; if its routes are removed, traffic for other nodes can leave unencrypted: load the nf_tables module", "err", err)
	}
	t.guard.warned = err != nil
	return nil
}

// removeGuard removes the guard and the port guard, if they exist.
func (t *Tunnel) removeGuard() error {
	if err := errors.Join(removeTable(t.guardChain().Table), removeTable(portGuardTable(t.config.Link))); err != nil {
		return err
	}
	t.guard = guardState{}
	return nil
}

func removeTable(table *nftables.Table) error {
	conn := &nftables.Conn{}
	if _, err := conn.ListTableOfFamily(table.Name, table.Family); err == nil {
		conn.DelTable(table)
		if err := conn.Flush(); err != nil {
			return fmt.Errorf("remove firewall rules: %w", err)
		}
	}
	return nil
}

func (t *Tunnel) guardChain() *nftables.Chain {
	return &nftables.Chain{
		Table: &nftables.Table{Name: t.config.Link, Family: nftables.TableFamilyINet}, Name: "unencrypted",
		Type: nftables.ChainTypeFilter, Hooknum: nftables.ChainHookPostrouting, Priority: nftables.ChainPriorityFilter,
	}
}

// guardRules returns rules that drop packets to the overlay range, unless they stay on the host,
// enter the tunnel, or go to one of the host's own networks.
func guardRules(link string, overlay cluster.AddressRange, hostNetworks []netip.Prefix) (rules [][]expr.Any) {
	accept := &expr.Verdict{Kind: expr.VerdictAccept}
	for _, name := range []string{link[:min(2, len(link))], "lo\x00"} { // see Config.Link
		rules = append(rules, []expr.Any{&expr.Meta{Key: expr.MetaKeyOIFNAME, Register: unix.NFT_REG_1}, equals([]byte(name)), accept})
	}
	for _, p := range slices.SortedFunc(slices.Values(hostNetworks), func(a, b netip.Prefix) int { return a.Addr().Compare(b.Addr()) }) {
		rules = append(rules, append(matchDestination(p), accept))
	}
	for _, p := range overlay.Prefixes() {
		rules = append(rules, append(matchDestination(p), &expr.Counter{}, &expr.Verdict{Kind: expr.VerdictDrop}))
	}
	return rules
}

func matchDestination(p netip.Prefix) []expr.Any {
	family, offset, size := byte(unix.NFPROTO_IPV4), uint32(16), uint32(net.IPv4len)
	if p.Addr().Is6() {
		family, offset, size = unix.NFPROTO_IPV6, 24, net.IPv6len
	}
	return []expr.Any{
		&expr.Meta{Key: expr.MetaKeyNFPROTO, Register: unix.NFT_REG_1}, equals([]byte{family}),
		&expr.Payload{DestRegister: unix.NFT_REG_1, Base: expr.PayloadBaseNetworkHeader, Offset: offset, Len: size},
		&expr.Bitwise{SourceRegister: unix.NFT_REG_1, DestRegister: unix.NFT_REG_1, Len: size, Mask: ipNet(p).Mask, Xor: make([]byte, size)},
		equals(p.Masked().Addr().AsSlice()),
	}
}

func equals(data []byte) expr.Any {
	return &expr.Cmp{Op: expr.CmpOpEq, Register: unix.NFT_REG_1, Data: data}
}
