// This file manages the nftables table that protects DRBD's ports. A connection must come through
// the tunnel, from the own address of a node with replicas. Such a node has this table too, which
// lets only its kernel open the connection. The table does not depend on a running agent.

package tunnel

import (
	"encoding/binary"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"os/exec"
	"reflect"
	"slices"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"

	"github.com/cluster/cluster/agent/internal/firewall"
	"github.com/cluster/cluster/cluster"
)

// ReplicationSupport returns an error with a remedy if the tunnel cannot carry replication. It loads
// no module. Userspace WireGuard does not qualify: it may need memory that only its own progress in
// writing out a volume can free.
func (t *Tunnel) ReplicationSupport() error {
	for _, module := range []string{"wireguard", "nf_tables"} {
		if _, err := os.Stat("/sys/module/" + module); err != nil && exec.Command("modprobe", "--dry-run", "--quiet", module).Run() != nil {
			return fmt.Errorf("replication needs the kernel module %s: install kmod and a kernel that has the module", module)
		}
	}
	return t.checkKernelLink()
}

func (t *Tunnel) checkKernelLink() error {
	link, err := t.findLink()
	if link != nil && !isKernelWireGuard(link) {
		return fmt.Errorf("replication needs kernel WireGuard, but the tunnel runs in userspace: run `modprobe wireguard && ip link delete %s`", t.config.Link)
	}
	return err
}

// reportReplication passes the result of a reconcile to AwaitReplication.
func (r *runner) reportReplication(err error) {
	if !r.replicating {
		return
	}
	next := replicationState{enabled: true, err: errors.Join(err, r.portGuardErr, r.checkKernelLink())}
	if next.err == nil && r.portGuard != nil {
		next.address = r.portGuard.own
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if before := r.replication; before.enabled {
		r.replication = next
		if before.address != next.address || (before.err == nil) != (next.err == nil) {
			r.notifyLocked()
		}
	}
}

// syncPortGuard writes or removes the table, and publishes whether the node has it.
func (r *runner) syncPortGuard(subnet cluster.Subnet, peers []peer) (err error) {
	if !r.replicating {
		if r.portGuard == nil && !r.portGuardInherited {
			return nil
		}
		r.updateRecord(func(record *cluster.Tunnel) { record.Replicates = false })
		if err = removeTable(portGuardTable(r.config.Link)); err == nil {
			r.portGuard, r.portGuardInherited = nil, false
		}
		return err
	}
	want := newPortGuard(r.config.Link, subnet, peers)
	if !reflect.DeepEqual(want, r.portGuard) || !want.isIntact() {
		if err = want.write(); err == nil {
			r.portGuard = want
		}
	}
	r.updateRecord(func(record *cluster.Tunnel) { record.Replicates = err == nil })
	return err
}

// portGuard is the content of the table.
type portGuard struct {
	link string
	own  netip.Addr
	sets map[string][]netip.Addr
}

// The sets hold the own addresses of other nodes.
const (
	allNodes     = "nodes"
	replicaNodes = "replica_nodes"
)

func newPortGuard(link string, subnet cluster.Subnet, peers []peer) *portGuard {
	sets := map[string][]netip.Addr{allNodes: nil, replicaNodes: nil}
	own := addressOf(subnet.AddressRange)
	for _, p := range peers {
		if addressOf(p.subnet).Is4() != own.Is4() { // an inherited peer is listed once for each family
			continue
		}
		sets[allNodes] = append(sets[allNodes], addressOf(p.subnet))
		if p.replicates {
			sets[replicaNodes] = append(sets[replicaNodes], addressOf(p.subnet))
		}
	}
	return &portGuard{link, own, sets}
}

func portGuardTable(link string) *nftables.Table {
	return &nftables.Table{Name: link + "-replication", Family: nftables.TableFamilyINet}
}

// chains returns the rules of each chain. Allocations can still use the same port numbers at their
// own addresses.
func (g *portGuard) chains() map[*nftables.Chain][][]expr.Any {
	const register, syn, ack = unix.NFT_REG_1, 0x02, 0x10
	family, sourceOffset, size := byte(unix.NFPROTO_IPV4), uint32(12), uint32(g.own.BitLen()/8)
	if g.own.Is6() {
		family, sourceOffset = unix.NFPROTO_IPV6, 8
	}
	type match = []expr.Any
	meta := func(key expr.MetaKey) expr.Any { return &expr.Meta{Key: key, Register: register} }
	load := func(base expr.PayloadBase, offset, length uint32) expr.Any {
		return &expr.Payload{DestRegister: register, Base: base, Offset: offset, Len: length}
	}
	inSet := func(name string) expr.Any { return &expr.Lookup{SourceRegister: register, SetName: name} }
	isNot := func(name string) expr.Any {
		return &expr.Cmp{Op: expr.CmpOpNeq, Register: register, Data: []byte(name)}
	}
	onlySYNOf := func(flags byte) match {
		return match{load(expr.PayloadBaseTransportHeader, 13, 1),
			&expr.Bitwise{SourceRegister: register, DestRegister: register, Len: 1, Mask: []byte{flags}, Xor: []byte{0}}, equals([]byte{syn})}
	}
	rule := func(parts ...match) match {
		return append(match{meta(expr.MetaKeyNFPROTO), equals([]byte{family}), meta(expr.MetaKeyL4PROTO), equals([]byte{unix.IPPROTO_TCP})}, slices.Concat(parts...)...)
	}
	chain := func(name string, kind nftables.ChainType, hook *nftables.ChainHook, priority nftables.ChainPriority) *nftables.Chain {
		return &nftables.Chain{Table: portGuardTable(g.link), Name: name, Type: kind, Hooknum: hook, Priority: &priority}
	}
	var (
		source, destination = load(expr.PayloadBaseNetworkHeader, sourceOffset, size), load(expr.PayloadBaseNetworkHeader, sourceOffset+size, size)
		inPortRange         = &expr.Range{Op: expr.CmpOpEq, Register: register,
			FromData: binary.BigEndian.AppendUint16(nil, cluster.ReplicationPortBase),
			ToData:   binary.BigEndian.AppendUint16(nil, cluster.ReplicationPortBase+cluster.MaxReplicatedVolumes-1)}

		fromPort, toPort = match{load(expr.PayloadBaseTransportHeader, 0, 2), inPortRange}, match{load(expr.PayloadBaseTransportHeader, 2, 2), inPortRange}
		fromSelf, toSelf = match{source, equals(g.own.AsSlice())}, match{destination, equals(g.own.AsSlice())}
		fromNode, toNode = match{source, inSet(allNodes)}, match{destination, inSet(allNodes)}
		fromReplicaNode  = match{source, inSet(replicaNodes)}
		notFromTunnel    = match{meta(expr.MetaKeyIIFNAME), isNot(g.link + "\x00")}
		leavesInClear    = match{meta(expr.MetaKeyOIFNAME), isNot(g.link[:min(2, len(g.link))]), meta(expr.MetaKeyOIFNAME), isNot("lo\x00")} // see Config.Link
		opens, handshake = onlySYNOf(syn | ack), onlySYNOf(syn)
		// The kernel's own sockets have no user ID, so that no comparison matches them.
		fromProcess = match{meta(expr.MetaKeySKUID), &expr.Cmp{Op: expr.CmpOpNeq, Register: register, Data: []byte{255, 255, 255, 255}}}

		accept, drop    = match{&expr.Verdict{Kind: expr.VerdictAccept}}, match{&expr.Counter{}, &expr.Verdict{Kind: expr.VerdictDrop}}
		keepDestination = match{&expr.Immediate{Register: register, Data: g.own.AsSlice()}, &expr.NAT{Type: expr.NATTypeDestNAT, Family: uint32(family), RegAddrMin: register}}
	)
	return map[*nftables.Chain][][]expr.Any{
		// Only the first translation counts, so a task's published port cannot divert the connection.
		chain("prerouting", nftables.ChainTypeNAT, nftables.ChainHookPrerouting, *nftables.ChainPriorityNATDest-10): {rule(toSelf, toPort, keepDestination)},
		chain("input", nftables.ChainTypeFilter, nftables.ChainHookInput, 0): {
			rule(toSelf, notFromTunnel, fromNode, drop),
			rule(toSelf, toPort, opens, fromReplicaNode, accept),
			rule(toSelf, toPort, opens, drop),
		},
		// Masquerading would give a container's connection this node's address.
		chain("forward", nftables.ChainTypeFilter, nftables.ChainHookForward, 0): {rule(toPort, opens, toNode, notFromTunnel, drop)},
		chain("output", nftables.ChainTypeFilter, nftables.ChainHookOutput, 0): {
			rule(toPort, opens, toNode, fromProcess, drop),
			rule(fromPort, handshake, toNode, fromProcess, drop),
		},
		// Unlike the overlay's guard, this makes no exception for the host's own networks.
		chain("postrouting", nftables.ChainTypeFilter, nftables.ChainHookPostrouting, 0): {
			rule(fromSelf, toPort, leavesInClear, drop),
			rule(fromSelf, fromPort, leavesInClear, drop),
		},
	}
}

func (g *portGuard) isIntact() bool {
	for chain, rules := range g.chains() {
		if firewall.CountOwnRules(chain) != len(rules) {
			return false
		}
	}
	return true
}

// write replaces the table atomically.
func (g *portGuard) write() error {
	conn, table := &nftables.Conn{}, portGuardTable(g.link)
	conn.DelTable(conn.AddTable(table)) // added first, so that the delete cannot fail
	conn.AddTable(table)
	var err error
	for name, addresses := range g.sets {
		set := &nftables.Set{Table: table, Name: name, KeyType: nftables.TypeIPAddr}
		if g.own.Is6() {
			set.KeyType = nftables.TypeIP6Addr
		}
		err = errors.Join(err, conn.AddSet(set, nil))
		for batch := range slices.Chunk(addresses, 1000) { // a netlink attribute holds 64 KiB
			elements := make([]nftables.SetElement, len(batch))
			for i, address := range batch {
				elements[i].Key = address.AsSlice()
			}
			err = errors.Join(err, conn.SetAddElements(set, elements))
		}
	}
	for chain, rules := range g.chains() {
		conn.AddChain(chain)
		for _, rule := range rules {
			firewall.AddOwnRule(conn, chain, rule)
		}
	}
	if err == nil {
		err = conn.Flush()
	}
	if err != nil {
		return fmt.Errorf("write the firewall rules for replication: %w: load the modules nf_tables, nft_chain_nat and nft_nat", err)
	}
	return nil
}
