// This file has helpers that build nftables expressions.

package network

import (
	"net/netip"
	"slices"
	"strings"

	"github.com/google/nftables"
	"github.com/google/nftables/binaryutil"
	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"

	"github.com/cluster/cluster/cluster"
)

// The nftables registers in which a rule builds its lookup key. An address fills as many as it
// needs.
const (
	reg1         = unix.NFT_REG_1
	regAfterIPv4 = unix.NFT_REG32_01
	regAfterIPv6 = unix.NFT_REG32_04
)

// addrFamily holds the parameters that differ between IPv4 and IPv6.
type addrFamily struct {
	suffix                       string // of set names
	addrType                     nftables.SetDatatype
	protocol                     byte
	srcOffset, dstOffset, length uint32 // of the addresses in the IP header
	portReg, thirdReg            uint32 // the registers that follow an address
}

var (
	v4 = addrFamily{"4", nftables.TypeIPAddr, unix.NFPROTO_IPV4, 12, 16, 4, regAfterIPv4, regAfterIPv4 + 1}
	v6 = addrFamily{"6", nftables.TypeIP6Addr, unix.NFPROTO_IPV6, 8, 24, 16, regAfterIPv6, regAfterIPv6 + 1}
)

func familyOf(a netip.Addr) addrFamily {
	if a.Is6() {
		return v6
	}
	return v4
}

func protocolNumber(p cluster.TransportPort) byte {
	if p.UDP {
		return unix.IPPROTO_UDP
	}
	return unix.IPPROTO_TCP
}

func exprList(e expr.Any) []expr.Any { return []expr.Any{e} }

// match matches packets of this family.
func (a addrFamily) match() []expr.Any {
	return append(loadMeta(expr.MetaKeyNFPROTO), matchEqual(a.protocol)...)
}

func (a addrFamily) source(register uint32) []expr.Any      { return a.load(a.srcOffset, register) }
func (a addrFamily) destination(register uint32) []expr.Any { return a.load(a.dstOffset, register) }

func (a addrFamily) load(offset, register uint32) []expr.Any {
	return exprList(&expr.Payload{DestRegister: register, Base: expr.PayloadBaseNetworkHeader, Offset: offset, Len: a.length})
}

// loadDstPort loads the destination port into a register.
func loadDstPort(register uint32) []expr.Any {
	return exprList(&expr.Payload{DestRegister: register, Base: expr.PayloadBaseTransportHeader, Offset: 2, Len: 2})
}

// loadL4Proto loads the transport protocol into a register.
func loadL4Proto(register uint32) []expr.Any {
	return exprList(&expr.Meta{Key: expr.MetaKeyL4PROTO, Register: register})
}

func loadMeta(key expr.MetaKey) []expr.Any { return exprList(&expr.Meta{Key: key, Register: reg1}) }

// nft cannot parse a lookup key that contains a counter or the result of another lookup, so a saved ruleset
// with one would not load. Such a number passes through the packet's priority instead. The packet's mark
// would serve too, but VPNs route by it.
var numberType = nftables.TypeClassID

// storeNumber stores the number in reg1 for loadNumber.
func storeNumber() []expr.Any {
	return exprList(&expr.Meta{Key: expr.MetaKeyPRIORITY, SourceRegister: true, Register: reg1})
}

func loadNumber(register uint32) []expr.Any {
	return exprList(&expr.Meta{Key: expr.MetaKeyPRIORITY, Register: register})
}

// storeNextTurn stores the next position in the round-robin order of slots.
func storeNextTurn() []expr.Any {
	return append(exprList(&expr.Numgen{Register: reg1, Modulus: numSlots, Type: unix.NFT_NG_INCREMENTAL}), storeNumber()...)
}

// storeClientTurn stores a position that depends only on the source address.
func storeClientTurn(v addrFamily) []expr.Any {
	const seed = 1 // without one, the kernel would choose another each time that the rule is written
	hash := &expr.Hash{SourceRegister: reg1, DestRegister: reg1, Length: v.length, Modulus: numSlots, Seed: seed, Type: expr.HashTypeJenkins}
	return slices.Concat(v.source(reg1), exprList(hash), storeNumber())
}

func matchEqual(data ...byte) []expr.Any {
	return exprList(&expr.Cmp{Op: expr.CmpOpEq, Register: reg1, Data: data})
}

// matchRange matches if reg1 is in an inclusive range of big-endian values.
func matchRange(first, last []byte) []expr.Any {
	return exprList(&expr.Range{Op: expr.CmpOpEq, Register: reg1, FromData: first, ToData: last})
}

// translateEndpoint rewrites a connection's destination to the address and port that start in reg1.
func translateEndpoint(v addrFamily) []expr.Any {
	return exprList(&expr.NAT{Type: expr.NATTypeDestNAT, Family: uint32(v.protocol), RegAddrMin: reg1, RegProtoMin: v.portReg})
}

func applyMask(mask ...byte) []expr.Any {
	return exprList(&expr.Bitwise{SourceRegister: reg1, DestRegister: reg1, Len: uint32(len(mask)), Mask: mask, Xor: make([]byte, len(mask))})
}

func verdictExpr(kind expr.VerdictKind, chain string) []expr.Any {
	return exprList(&expr.Verdict{Kind: kind, Chain: chain})
}

// matchL4Proto matches packets of a transport protocol.
func matchL4Proto(protocol byte) []expr.Any {
	return append(loadMeta(expr.MetaKeyL4PROTO), matchEqual(protocol)...)
}

// matchIfname compares an interface name, or its prefix if name ends in *.
func matchIfname(op expr.CmpOp, key expr.MetaKey, name string) []expr.Any {
	data, open := strings.CutSuffix(name, "*")
	if !open {
		data = ifname(name)
	}
	return append(loadMeta(key), &expr.Cmp{Op: op, Register: reg1, Data: []byte(data)})
}

// matchLocalDst matches packets addressed to this host.
func matchLocalDst() []expr.Any {
	return []expr.Any{
		&expr.Fib{Register: reg1, FlagDADDR: true, ResultADDRTYPE: true},
		&expr.Cmp{Op: expr.CmpOpEq, Register: reg1, Data: binaryutil.NativeEndian.PutUint32(unix.RTN_LOCAL)},
	}
}

// matchCtBit compares a conntrack bit with zero: CmpOpEq matches if the bit is not set.
func matchCtBit(key expr.CtKey, bit uint32, op expr.CmpOp) []expr.Any {
	return []expr.Any{
		&expr.Ct{Key: key, Register: reg1},
		&expr.Bitwise{SourceRegister: reg1, DestRegister: reg1, Len: 4, Mask: binaryutil.NativeEndian.PutUint32(bit), Xor: make([]byte, 4)},
		&expr.Cmp{Op: op, Register: reg1, Data: make([]byte, 4)},
	}
}

// matchEstablished matches packets of established connections.
func matchEstablished() []expr.Any {
	const established = 2
	return matchCtBit(expr.CtKeySTATE, established, expr.CmpOpNeq)
}

// matchKnownConnection also matches related packets, such as ICMP errors.
func matchKnownConnection() []expr.Any {
	return matchCtBit(expr.CtKeySTATE, expr.CtStateBitESTABLISHED|expr.CtStateBitRELATED, expr.CmpOpNeq)
}

// matchNewWithoutDNAT matches new connections that did not arrive through a published port.
func matchNewWithoutDNAT() []expr.Any {
	const fresh, isMapped = 8, 32
	return append(matchCtBit(expr.CtKeySTATE, fresh, expr.CmpOpNeq), matchCtBit(expr.CtKeySTATUS, isMapped, expr.CmpOpEq)...)
}

// clampMSS clamps the TCP MSS of a new connection to the route's MTU, because not every path
// reports oversized packets.
func clampMSS() []expr.Any {
	const flags, syn, option, size = 13, 2, 2, 2 // offset of the TCP flags, SYN bit, MSS option kind, offset of its value
	return []expr.Any{
		&expr.Payload{DestRegister: reg1, Base: expr.PayloadBaseTransportHeader, Offset: flags, Len: 1},
		&expr.Bitwise{SourceRegister: reg1, DestRegister: reg1, Len: 1, Mask: []byte{syn}, Xor: []byte{0}},
		&expr.Cmp{Op: expr.CmpOpNeq, Register: reg1, Data: []byte{0}},
		&expr.Rt{Register: reg1, Key: expr.RtTCPMSS},
		&expr.Byteorder{SourceRegister: reg1, DestRegister: reg1, Op: expr.ByteorderHton, Len: 2, Size: 2},
		&expr.Exthdr{SourceRegister: reg1, Type: option, Offset: size, Len: 2, Op: expr.ExthdrOpTcpopt},
	}
}
