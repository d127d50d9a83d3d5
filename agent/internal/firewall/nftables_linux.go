// This file interprets nftables rules, including those that iptables-nft writes.

package firewall

import (
	"bytes"
	"encoding/binary"
	"slices"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
	"github.com/google/nftables/xt"
	"golang.org/x/sys/unix"
)

// EvaluateChain returns the access through a base chain.
func EvaluateChain(conn *nftables.Conn, c *nftables.Chain, p Packet) Access {
	return evaluate(c.Name, c.Policy != nil && *c.Policy == nftables.ChainPolicyDrop, func(name string) (all []rule) {
		rules, err := conn.GetRules(c.Table, &nftables.Chain{Name: name, Table: c.Table})
		if err != nil {
			return []rule{{match: always, verdict: verdictUnknown}}
		}
		for _, r := range rules {
			all = append(all, decodeRule(r.Exprs, p, func(set string, key []byte) match { return matchSet(conn, c.Table, set, key) }))
		}
		return all
	})
}

// operand is the value that a rule loaded last. Rules compare each value before they load the next,
// except for concatenations, whose keys are longer than any operand.
type operand struct {
	value       []byte // nil if unknown
	isInterface bool   // value is an interface of a Packet
	isPort      bool
}

var chainVerdicts = map[expr.VerdictKind]verdict{
	expr.VerdictAccept: verdictAccept, expr.VerdictDrop: verdictDrop, expr.VerdictReturn: verdictReturn,
	expr.VerdictJump: verdictJump, expr.VerdictGoto: verdictGoto,
}

func decodeRule(exprs []expr.Any, p Packet, inSet func(set string, key []byte) match) rule {
	r := rule{match: always}
	var loaded operand
	for _, e := range exprs {
		m := always
		switch e := e.(type) {
		case *expr.Counter, *expr.Log:
		case *expr.Meta, *expr.Payload, *expr.Ct:
			loaded = load(e, p)
			r.namesPort = r.namesPort || loaded.isPort
		case *expr.Bitwise:
			for i := range min(len(loaded.value), len(e.Mask), len(e.Xor)) {
				loaded.value[i] = loaded.value[i]&e.Mask[i] ^ e.Xor[i]
			}
		case *expr.Cmp:
			if m = loaded.compare(e.Op, e.Data); e.Op != expr.CmpOpGte { // a range continues with its upper end
				loaded = operand{}
			}
		case *expr.Range:
			m = min(loaded.compare(expr.CmpOpGte, e.FromData), loaded.compare(expr.CmpOpLte, e.ToData)).invertIf(e.Op == expr.CmpOpNeq)
		case *expr.Lookup:
			if m = sometimes; loaded.value != nil && !loaded.isInterface {
				m = inSet(e.SetName, loaded.value).invertIf(e.Invert)
			}
			if loaded = (operand{}); e.IsDestRegSet && e.DestRegister == unix.NFT_REG_VERDICT {
				r.verdict = verdictUnknown
			}
		case *expr.Match:
			var namesPort bool
			m, namesPort = matchExtension(e, p)
			r.namesPort = r.namesPort || namesPort
		case *expr.Verdict:
			r.verdict, r.target = chainVerdicts[e.Kind], e.Chain
		case *expr.Target:
			r.verdict = targetVerdicts[e.Name]
		case *expr.Reject:
			r.verdict = verdictDrop
		case *expr.Queue:
			r.verdict = verdictUnknown
		default:
			m, loaded = sometimes, operand{}
		}
		if r.match = min(r.match, m); r.match == never {
			break
		}
	}
	return r
}

// load returns the part of the packet that an expression selects.
func load(e expr.Any, p Packet) operand {
	family, protocol, protocolOffset := byte(unix.NFPROTO_IPV4), byte(unix.IPPROTO_TCP), uint32(9)
	if p.IPv6 {
		family, protocolOffset = unix.NFPROTO_IPV6, 6
	}
	if p.UDP {
		protocol = unix.IPPROTO_UDP
	}
	switch e := e.(type) {
	case *expr.Meta:
		switch e.Key {
		case expr.MetaKeyNFPROTO:
			return operand{value: []byte{family}}
		case expr.MetaKeyL4PROTO:
			return operand{value: []byte{protocol}}
		case expr.MetaKeyIIFNAME:
			return operand{value: []byte(p.In), isInterface: true}
		case expr.MetaKeyOIFNAME:
			return operand{value: []byte(p.Out), isInterface: true}
		case expr.MetaKeyIIF:
			return operand{isInterface: true}
		}
	case *expr.Payload:
		if e.Base == expr.PayloadBaseNetworkHeader && e.Offset == protocolOffset && e.Len == 1 {
			return operand{value: []byte{protocol}}
		}
		if e.Base == expr.PayloadBaseTransportHeader && e.Offset == 2 && e.Len == 2 {
			return operand{value: binary.BigEndian.AppendUint16(nil, p.Port), isPort: true}
		}
	case *expr.Ct:
		switch e.Key {
		case expr.CtKeySTATE:
			return operand{value: binary.NativeEndian.AppendUint32(nil, expr.CtStateBitNEW)}
		case expr.CtKeySTATUS:
			return operand{value: make([]byte, 4)}
		}
	}
	return operand{}
}

var loopbackIndex = binary.NativeEndian.AppendUint32(nil, 1)

func (o operand) compare(op expr.CmpOp, data []byte) match {
	if o.isInterface {
		name, _, isExact := bytes.Cut(data, []byte{0})
		if bytes.Equal(data, loopbackIndex) {
			name = []byte("lo")
		}
		return matchInterface(string(o.value), string(name), !isExact).invertIf(op == expr.CmpOpNeq)
	}
	if len(o.value) != len(data) {
		return sometimes
	}
	switch order := bytes.Compare(o.value, data); op {
	case expr.CmpOpLt, expr.CmpOpGte:
		return matchIf(order < 0).invertIf(op == expr.CmpOpGte)
	case expr.CmpOpGt, expr.CmpOpLte:
		return matchIf(order > 0).invertIf(op == expr.CmpOpLte)
	default:
		return matchIf(order == 0).invertIf(op == expr.CmpOpNeq)
	}
}

// matchSet reports whether a set has the key.
func matchSet(conn *nftables.Conn, table *nftables.Table, name string, key []byte) match {
	set, err := conn.GetSetByName(table, name)
	if err != nil {
		return sometimes
	}
	elements, err := conn.GetSetElements(set)
	if err != nil || slices.ContainsFunc(elements, func(e nftables.SetElement) bool { return len(e.Key) != len(key) }) {
		return sometimes
	}
	var start, end []byte // the nearest ones up to the key; an interval excludes its end
	for _, e := range elements {
		nearest := &start
		if e.IntervalEnd {
			nearest = &end
		}
		if bytes.Compare(*nearest, e.Key) < 0 && bytes.Compare(e.Key, key) <= 0 {
			*nearest = e.Key
		}
	}
	return matchIf(bytes.Equal(start, key) || set.Interval && start != nil && bytes.Compare(end, start) <= 0)
}

// matchExtension applies an iptables match.
func matchExtension(e *expr.Match, p Packet) (m match, namesPort bool) {
	ports := func(source, destination [2]uint16, invert bool) (match, bool) {
		all := [2]uint16{0, 65535}
		m := matchIf(destination[0] <= p.Port && p.Port <= destination[1]).invertIf(invert)
		if source != all || destination == all { // the match has another condition
			m = min(m, sometimes)
		}
		return m, destination != all
	}
	switch info := e.Info.(type) {
	case *xt.Comment:
		return always, false
	case *xt.Tcp:
		if m, namesPort = ports(info.SrcPorts, info.DstPorts, info.InvFlags&xt.TcpInvDestPorts != 0); info.FlagsMask != 0 {
			m = min(m, sometimes)
		}
		return m, namesPort
	case *xt.Udp:
		return ports(info.SrcPorts, info.DstPorts, info.InvFlags&xt.UdpInvDestPorts != 0)
	case *xt.ConntrackMtinfo3:
		const stateAlias = 1 << 13 // written as -m state
		if info.MatchFlags&^stateAlias == uint16(xt.ConntrackState) {
			return matchIf(uint32(info.StateMask)&expr.CtStateBitNEW != 0).invertIf(info.InvertFlags != 0), false
		}
	case *xt.Unknown:
		if e.Name == "multiport" {
			return matchMultiport(*info, p.Port)
		}
	}
	return sometimes, false
}

// matchMultiport applies a struct xt_multiport_v1.
func matchMultiport(data []byte, port uint16) (m match, namesPort bool) {
	const sourceOnly = 0
	var list struct {
		Direction, Count uint8
		Ports            [15]uint16
		StartsRange      [15]bool
		Invert           bool
	}
	if _, err := binary.Decode(data, binary.NativeEndian, &list); err != nil || list.Direction == sourceOnly {
		return sometimes, false
	}
	ports := list.Ports[:min(int(list.Count), len(list.Ports))]
	for i, listed := range ports {
		m = max(m, matchIf(listed == port || i > 0 && list.StartsRange[i-1] && ports[i-1] < port && port < listed))
	}
	return m.invertIf(list.Invert), true
}
