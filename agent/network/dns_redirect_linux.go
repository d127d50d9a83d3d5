// This file lets the node serve DNS on port 53 without binding it, so that a task on the host network
// can listen on port 53 of all addresses.
//
// The rules rewrite the port of each packet, after all firewalls for inbound packets and before them
// for outbound ones. Unlike with NAT, conntrack and the firewalls therefore see only port 53.

package network

import (
	"errors"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"
)

// RedirectedDNSPort is the port that receives the queries to port 53 after [Networks.RedirectDNS].
const RedirectedDNSPort = 4653

// The offsets of the ports in a TCP or UDP header.
const sourcePort, destinationPort = 0, 2

// RedirectDNS delivers the queries for port 53 of the gateway to RedirectedDNSPort, whenever there are
// networks. The rules are part of the NAT table, so an older agent removes them when it starts. After
// an error, queries still arrive at port 53.
func (n *Networks) RedirectDNS() error {
	n.mu.Lock()
	defer n.mu.Unlock()
	if len(natElements(n.records)) == 0 {
		return errors.New("no allocation has a bridge network")
	}
	if err := n.ensureForwardingLocked(); err != nil {
		return err
	}
	if n.nftablesErr != nil {
		return n.nftablesErr
	}
	n.nat.redirectsDNS, n.nat.written = true, nil
	if err := n.nat.apply(n.natElementsLocked()); err != nil {
		n.nat.redirectsDNS = false
		return errors.Join(err, n.syncNATLocked())
	}
	return nil
}

// addDNSChains adds the chains in which ports are rewritten.
func (t *nftTable) addDNSChains(conn *nftables.Conn) (queries, responses *nftables.Chain) {
	const afterFirewalls, beforeConntrack = 1000, -450
	return t.addChain(conn, "dns_queries", nftables.ChainTypeFilter, nftables.ChainHookInput, nftables.ChainPriorityRef(afterFirewalls)),
		t.addChain(conn, "dns_responses", nftables.ChainTypeFilter, nftables.ChainHookOutput, nftables.ChainPriorityRef(beforeConntrack))
}

// addDNSRules redirects all queries to the gateway, except those from the allocations of another agent
// on this host.
func (t *natTable) addDNSRules(conn *nftables.Conn) {
	queries, responses := t.addDNSChains(conn)
	for _, protocol := range []byte{unix.IPPROTO_TCP, unix.IPPROTO_UDP} {
		for _, from := range [][]expr.Any{
			matchIfname(expr.CmpOpEq, expr.MetaKeyIIFNAME, t.linkPrefix+"*"),
			matchIfname(expr.CmpOpNeq, expr.MetaKeyIIFNAME, allocLinkPattern(t.linkPrefix)),
		} {
			t.addRule(conn, queries, v4.match(), v4.destination(reg1), matchEqual(gateway.AsSlice()...), from,
				matchPort(protocol, destinationPort, 53), setPort(protocol, destinationPort, RedirectedDNSPort))
		}
		t.addRule(conn, responses, v4.match(), v4.source(reg1), matchEqual(gateway.AsSlice()...),
			matchPort(protocol, sourcePort, RedirectedDNSPort), setPort(protocol, sourcePort, 53))
	}
}

// matchPort matches TCP or UDP packets that have the port at the offset.
func matchPort(protocol byte, offset uint32, port uint16) []expr.Any {
	return append(matchL4Proto(protocol), &expr.Payload{DestRegister: reg1, Base: expr.PayloadBaseTransportHeader, Offset: offset, Len: 2},
		&expr.Cmp{Op: expr.CmpOpEq, Register: reg1, Data: []byte(portBytes(port))})
}

// setPort rewrites the port at the offset, and updates the checksum.
func setPort(protocol byte, offset uint32, port uint16) []expr.Any {
	const tcpChecksum = 16 // its offset
	write := &expr.Payload{OperationType: expr.PayloadWrite, SourceRegister: reg1, Base: expr.PayloadBaseTransportHeader, Offset: offset, Len: 2,
		CsumType: expr.CsumTypeInet, CsumOffset: tcpChecksum}
	if protocol == unix.IPPROTO_UDP { // this mode leaves a packet without a checksum alone
		write.CsumType, write.CsumOffset, write.CsumFlags = expr.CsumTypeNone, 0, unix.NFT_PAYLOAD_L4CSUM_PSEUDOHDR
	}
	return []expr.Any{&expr.Immediate{Register: reg1, Data: []byte(portBytes(port))}, write}
}
