// This file manages the guard: an nftables table that drops overlay traffic which would leave the
// host outside the tunnel, and keeps Docker's containers from using the node's address in it. It depends on
// neither the tunnel's routing nor a running agent.

package tunnel

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"reflect"
	"slices"
	"strings"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"

	"github.com/cluster/cluster/agent/internal/firewall"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/lists"
)

// guardState is used only by Run, and before and after it.
type guardState struct {
	wanted   bool         // the node has or had a tunnel
	written  []guardChain // nil if unknown
	warned   bool         // the last write failed, which was logged
	lacksNAT bool         // the kernel has refused the NAT chain
}

// guardChain is a chain of the guard, with its rules.
type guardChain struct {
	*nftables.Chain
	rules [][]expr.Any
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
	table := t.guardTable()
	chains := []guardChain{
		{&nftables.Chain{Table: table, Name: "unencrypted", Type: nftables.ChainTypeFilter, Hooknum: nftables.ChainHookPostrouting,
			Priority: nftables.ChainPriorityFilter}, guardRules(t.config.Link, subnet.Range, hostNetworks)},
		// This runs after the rules for node ports, and before Docker's.
		{&nftables.Chain{Table: table, Name: "docker_source", Type: nftables.ChainTypeNAT, Hooknum: nftables.ChainHookPostrouting,
			Priority: new(*nftables.ChainPriorityNATSource - 5)}, dockerSourceRules(t.config.Link, subnet)},
	}
	known := chains
	if t.guard.lacksNAT { // it is tried again with the next change
		known = chains[:1]
	}
	isChanged := func(c guardChain) bool { return firewall.CountOwnRules(c.Chain) != len(c.rules) }
	if reflect.DeepEqual(known, t.guard.written) && !slices.ContainsFunc(known, isChanged) {
		return nil
	}
	err = writeGuard(table, chains)
	if natErr := err; errors.Is(err, unix.EOPNOTSUPP) || errors.Is(err, unix.ENOENT) {
		chains = chains[:1]
		if err = writeGuard(table, chains); err == nil && !t.guard.lacksNAT {
			t.config.Log.Warn("cannot translate the addresses of Docker's containers, so network policies admit them as host processes: load the nft_chain_nat module, and reload the agent", "err", natErr)
		}
	}
	if err == nil {
		t.guard.written, t.guard.lacksNAT = chains, len(chains) == 1
	} else if !t.guard.warned {
		t.config.Log.Warn("cannot write the tunnel's firewall rules; if its routes are removed, traffic for other nodes can leave unencrypted: load the nf_tables module", "err", err)
	}
	t.guard.warned = err != nil
	return nil
}

func writeGuard(table *nftables.Table, chains []guardChain) error {
	conn := &nftables.Conn{}
	conn.DelTable(conn.AddTable(table)) // added first, so that the delete cannot fail
	conn.AddTable(table)
	for _, c := range chains {
		conn.AddChain(c.Chain)
		for _, rule := range c.rules {
			firewall.AddOwnRule(conn, c.Chain, rule)
		}
	}
	return conn.Flush()
}

// removeGuard removes the guard and the port guard, if they exist.
func (t *Tunnel) removeGuard() error {
	if err := errors.Join(removeTable(t.guardTable()), removeTable(portGuardTable(t.config.Link))); err != nil {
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

func (t *Tunnel) guardTable() *nftables.Table {
	return &nftables.Table{Name: t.config.Link, Family: nftables.TableFamilyINet}
}

// dockerSourceRules gives connections from Docker's networks into the tunnel a source other than the node's.
func dockerSourceRules(link string, subnet cluster.Subnet) (rules [][]expr.Any) {
	for _, p := range subnet.Prefixes() {
		family := byte(unix.NFPROTO_IPV4)
		if p.Addr().Is6() {
			family = unix.NFPROTO_IPV6
		}
		for _, bridge := range firewall.DockerBridges() {
			rules = append(rules, []expr.Any{
				&expr.Meta{Key: expr.MetaKeyNFPROTO, Register: unix.NFT_REG_1}, equals([]byte{family}),
				&expr.Meta{Key: expr.MetaKeyIIFNAME, Register: unix.NFT_REG_1}, equals([]byte(strings.TrimSuffix(bridge, "*"))),
				&expr.Meta{Key: expr.MetaKeyOIFNAME, Register: unix.NFT_REG_1}, equals([]byte(link + "\x00")),
				&expr.Immediate{Register: unix.NFT_REG_1, Data: firewall.DockerSource(p).AsSlice()},
				&expr.NAT{Type: expr.NATTypeSourceNAT, Family: uint32(family), RegAddrMin: unix.NFT_REG_1},
			})
		}
	}
	return rules
}

// guardRules returns rules that drop packets to the overlay range, unless they stay on the host,
// enter the tunnel, or go to one of the host's own networks.
func guardRules(link string, overlay cluster.AddressRange, hostNetworks []netip.Prefix) (rules [][]expr.Any) {
	accept := &expr.Verdict{Kind: expr.VerdictAccept}
	for _, name := range []string{link[:min(2, len(link))], "lo\x00"} { // see Config.Link
		rules = append(rules, []expr.Any{&expr.Meta{Key: expr.MetaKeyOIFNAME, Register: unix.NFT_REG_1}, equals([]byte(name)), accept})
	}
	for _, p := range lists.Sorted(slices.Values(hostNetworks), func(a, b netip.Prefix) int { return a.Addr().Compare(b.Addr()) }) {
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
