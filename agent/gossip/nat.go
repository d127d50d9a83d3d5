package gossip

import (
	"context"
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"encoding/binary"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/memberlist"

	"github.com/cluster/cluster/internal/timeutil/wakeup"
)

// This file implements NAT traversal for gossip. A node behind NAT can reach other nodes but is
// unreachable at its advertised address. It sends periodic keepalives to every member, so that its
// NAT admits their packets, and they send to the keepalive's source address. Two nodes behind NAT
// use a third node, to which both send keepalives, as a relay.
//
// To detect NAT, a node contacts only members on other networks, and stops if they observe its
// advertised address.

const (
	keepaliveInterval   = 15 * time.Second // NAT mappings expire after 30 s
	keepaliveRetryDelay = 300 * time.Millisecond
	maxKeepaliveTries   = 4                // before a member counts as unresponsive
	keepaliveBackoff    = time.Minute      // between attempts for unresponsive members
	natMappingTTL       = 50 * time.Second // after the last keepalive
	maxNATMappings      = maxMembers
	maxKeepaliveBatch   = 64
)

// The first byte distinguishes NAT packets from memberlist's.
const (
	natMagic      = 0xf5
	kindKeepalive = 1 // carries the sender's name and the cookie that it was given
	kindObserved  = 2 // reply with the observed address and a cookie
	kindRelay     = 3 // asks to forward the body to a member
	macSize       = 16
	cookieSize    = 16
	maxName       = 255
)

// natPacket is a NAT traversal packet.
type natPacket struct {
	kind     byte
	name     string // memberlist name of the sender, or of the destination for kindRelay
	cookie   [cookieSize]byte
	observed netip.AddrPort // for kindObserved
	// for kindObserved: the recipient's name; not sent, but covered by the MAC so that no other
	// node accepts the packet
	to   string
	body []byte // for kindRelay
}

func (p natPacket) encode(key []byte) []byte {
	b := append([]byte{natMagic, p.kind, byte(len(p.name))}, p.name...)
	switch p.kind {
	case kindKeepalive:
		b = append(b, p.cookie[:]...)
	case kindObserved:
		address := p.observed.Addr().As16()
		b = append(append(b, p.cookie[:]...), address[:]...)
		b = binary.BigEndian.AppendUint16(b, p.observed.Port())
	case kindRelay:
		b = append(b, p.body...)
	}
	return append(b, macOf(key, b, p.to)...)
}

// decodeNATPacket authenticates a packet with any of the keys and parses it. A kindObserved packet
// must be addressed to self.
func decodeNATPacket(b []byte, self string, keys [][]byte) (n natPacket, ok bool) {
	if len(b) < 3+macSize || b[0] != natMagic {
		return natPacket{}, false
	}
	text, mac := b[:len(b)-macSize], b[len(b)-macSize:]
	n.kind = text[1]
	if n.kind == kindObserved {
		n.to = self
	}
	if !slices.ContainsFunc(keys, func(key []byte) bool { return hmac.Equal(mac, macOf(key, text, n.to)) }) {
		return natPacket{}, false
	}
	length, rest := int(text[2]), text[3:]
	if len(rest) < length {
		return natPacket{}, false
	}
	n.name, rest = string(rest[:length]), rest[length:]
	switch {
	case n.kind == kindKeepalive && len(rest) == cookieSize:
		n.cookie = [cookieSize]byte(rest)
	case n.kind == kindObserved && len(rest) == cookieSize+18:
		n.cookie = [cookieSize]byte(rest)
		address := netip.AddrFrom16([16]byte(rest[cookieSize:])).Unmap()
		n.observed = netip.AddrPortFrom(address, binary.BigEndian.Uint16(rest[cookieSize+16:]))
	case n.kind == kindRelay && len(rest) > 0:
		n.body = rest
	default:
		return natPacket{}, false
	}
	return n, true
}

// macOf returns the MAC that proves that a cluster member wrote the text. It includes the
// recipient, if any.
func macOf(key, text []byte, to string) []byte {
	own := sha256.Sum256(append([]byte("cluster gossip hidden 1\x00"), key...))
	h := hmac.New(sha256.New, own[:])
	h.Write(text)
	h.Write([]byte(to))
	return h.Sum(nil)[:macSize]
}

// natRoutes tracks the routes to and from nodes behind NAT. It is safe for concurrent use.
type natRoutes struct {
	addr        netip.AddrPort // this node's advertised address
	name        string         // this node's memberlist name
	keyring     *memberlist.Keyring
	isLocal     func(netip.Addr) bool // reports whether an address is reachable without a router
	send        func(b []byte, to string) (time.Time, error)
	secret      [32]byte      // for cookies
	wakeCh      chan struct{} // wakes run; buffer of one
	onNATChange func()        // called when this node's NAT status or public address changes

	mu       sync.Mutex                 // guards the fields below
	mappings map[string]natMapping      // members behind NAT, by name
	peers    map[string]*keepaliveState // all other live members, by name
	// translated is set once a member has observed another address. Until then, no packet searches the peers.
	translated bool
}

// natMapping is the public address at which this node reaches a member behind NAT.
type natMapping struct {
	at      netip.AddrPort
	expires time.Time
}

// keepaliveState is the state of this node's keepalives to one member.
type keepaliveState struct {
	at         netip.AddrPort
	run        version
	routed     bool // the member is on another network; valid once classified
	classified bool
	next       time.Time // next keepalive; zero means now
	tries      int       // since the last reply
	lastReply  time.Time
	observed   netip.AddrPort // this node's address as the member sees it; invalid if unknown
	cookie     [cookieSize]byte
}

func newNATRoutes(ring *memberlist.Keyring, near func(netip.Addr) bool, send func([]byte, string) (time.Time, error), onNATChange func()) *natRoutes {
	if near == nil {
		near = func(netip.Addr) bool { return true }
	}
	p := &natRoutes{keyring: ring, isLocal: near, send: send, onNATChange: onNATChange, wakeCh: make(chan struct{}, 1), mappings: map[string]natMapping{}, peers: map[string]*keepaliveState{}}
	rand.Read(p.secret[:])
	return p
}

// updatePeer records that a member became alive or dead.
func (r *natRoutes) updatePeer(name string, at netip.AddrPort, run version, alive bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if name == r.name {
		return
	}
	if !alive {
		delete(r.peers, name)
		return
	}
	if known := r.peers[name]; known == nil || known.run != run { // a restarted member has lost its mappings
		r.peers[name] = &keepaliveState{at: at, run: run}
		wakeup.Send(r.wakeCh)
	}
}

// observedAddrLocked returns this node's address as other nodes see it, if that differs from the
// advertised one.
func (r *natRoutes) observedAddrLocked() (at netip.AddrPort, behindNAT bool) {
	if !r.translated {
		return at, false
	}
	var newest time.Time
	for _, a := range r.peers {
		if a.observed.IsValid() && a.observed != r.addr && a.lastReply.After(newest) {
			at, behindNAT, newest = a.observed, true, a.lastReply
		}
	}
	return at, behindNAT
}

// run sends keepalives until ctx is done.
func (r *natRoutes) run(ctx context.Context) {
	timer := time.NewTimer(time.Hour)
	defer timer.Stop()
	for {
		timer.Reset(r.sendKeepalives(time.Now()))
		select {
		case <-timer.C:
		case <-r.wakeCh:
		case <-ctx.Done():
			return
		}
	}
}

// classifyPeers determines which new members are on another network.
func (r *natRoutes) classifyPeers() {
	r.mu.Lock()
	var all []*keepaliveState
	for _, a := range r.peers {
		if !a.classified {
			all = append(all, a)
		}
	}
	r.mu.Unlock()
	for _, a := range all {
		near := r.isLocal(a.at.Addr())
		r.mu.Lock()
		a.routed, a.classified = !near, true
		r.mu.Unlock()
	}
}

// sendKeepalives sends the keepalives that are due and returns the delay until the next.
func (r *natRoutes) sendKeepalives(now time.Time) time.Duration {
	r.classifyPeers()
	type keepalive struct {
		to string
		natPacket
	}
	var all []keepalive
	r.mu.Lock()
	_, behindNAT := r.observedAddrLocked()
	next := now.Add(time.Hour)
	for _, a := range r.peers {
		same := a.observed == r.addr && a.observed.IsValid()
		if same || !behindNAT && (!a.routed || a.tries >= maxKeepaliveTries) {
			continue // not needed, or the member does not respond
		}
		if !a.next.After(now) && len(all) < maxKeepaliveBatch {
			all = append(all, keepalive{a.at.String(), natPacket{kind: kindKeepalive, name: r.name, cookie: a.cookie}})
			a.tries++
			switch {
			case a.tries < maxKeepaliveTries && (a.lastReply.IsZero() || a.tries > 1):
				a.next = now.Add(keepaliveRetryDelay)
			case a.lastReply.IsZero():
				a.next = now.Add(keepaliveBackoff)
			default:
				a.next = now.Add(keepaliveInterval)
			}
		}
		if a.next.Before(next) {
			next = a.next
		}
	}
	r.mu.Unlock()
	for _, g := range all {
		r.send(g.encode(r.keyring.GetPrimaryKey()), g.to) // lost packets are retried
	}
	return max(next.Sub(now), 10*time.Millisecond)
}

// handlePacket processes a NAT packet and reports whether b was one.
func (r *natRoutes) handlePacket(b []byte, from netip.AddrPort) bool {
	if len(b) == 0 || b[0] != natMagic {
		return false
	}
	n, ok := decodeNATPacket(b, r.name, r.keyring.GetKeys())
	if !ok {
		return true
	}
	switch n.kind {
	case kindKeepalive:
		r.handleKeepalive(n, from)
	case kindObserved:
		r.handleObserved(n)
	case kindRelay:
		r.handleRelay(n)
	}
	return true
}

// handleKeepalive replies with the sender's observed address. The mapping is stored only once the
// sender echoes the cookie, so that packets replayed from elsewhere cannot redirect traffic.
func (r *natRoutes) handleKeepalive(n natPacket, from netip.AddrPort) {
	_, at, err := parseName(n.name)
	if err != nil {
		return
	}
	h := hmac.New(sha256.New, r.secret[:])
	h.Write([]byte(from.String() + " " + n.name))
	cookie := [cookieSize]byte(h.Sum(nil))
	if n.cookie == cookie {
		r.mu.Lock()
		if _, known := r.mappings[n.name]; from.Addr() == at.Addr() {
			delete(r.mappings, n.name)
		} else if known || len(r.mappings) < maxNATMappings {
			r.mappings[n.name] = natMapping{from, time.Now().Add(natMappingTTL)}
		}
		r.mu.Unlock()
	}
	r.send(natPacket{kind: kindObserved, name: r.name, cookie: cookie, observed: from, to: n.name}.encode(r.keyring.GetPrimaryKey()), from.String())
}

// handleObserved processes the reply to a keepalive.
func (r *natRoutes) handleObserved(n natPacket) {
	if n.observed.Addr() == r.addr.Addr() || r.isLocal(n.observed.Addr()) { // only the port differs, or it is another address of this host: not NAT
		n.observed = r.addr
	}
	r.mu.Lock()
	a := r.peers[n.name]
	if a == nil {
		r.mu.Unlock()
		return
	}
	before, was := r.observedAddrLocked()
	a.lastReply, a.observed, a.tries = time.Now(), n.observed, 0
	r.translated = r.translated || n.observed != r.addr
	if a.cookie != n.cookie {
		a.cookie, a.next = n.cookie, time.Time{} // echo the new cookie immediately
	} else {
		a.next = a.lastReply.Add(keepaliveInterval)
	}
	now, is := r.observedAddrLocked()
	r.mu.Unlock()
	wakeup.Send(r.wakeCh)
	if was != is || before.Addr() != now.Addr() {
		r.onNATChange()
	}
}

// handleRelay forwards a packet between two nodes behind NAT.
func (r *natRoutes) handleRelay(n natPacket) {
	_, at, err := parseName(n.name)
	if err != nil || n.name == r.name {
		return
	}
	r.mu.Lock()
	mapping, behindNAT := r.mappings[n.name]
	_, known := r.peers[n.name]
	r.mu.Unlock()
	switch {
	case behindNAT && time.Now().Before(mapping.expires):
		r.send(n.body, mapping.at.String())
	case known:
		r.send(n.body, at.String())
	}
}

// routeTo returns where to send a packet for a member. direct is its NAT mapping or advertised
// address, or "" if that is unusable. via is a relay if both nodes are behind NAT.
func (r *natRoutes) routeTo(name, address string) (direct string, via string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	now := time.Now()
	if mapping, ok := r.mappings[name]; ok {
		if now.Before(mapping.expires) {
			return mapping.at.String(), ""
		}
		delete(r.mappings, name)
	}
	known := r.peers[name]
	if known == nil || known.observed == r.addr || now.Sub(known.lastReply) < natMappingTTL {
		return address, ""
	}
	if _, behindNAT := r.observedAddrLocked(); !behindNAT {
		return address, ""
	}
	for _, a := range r.peers { // in random order
		if now.Sub(a.lastReply) < natMappingTTL {
			via = a.at.String()
			break
		}
	}
	if address == r.addr.String() { // another node behind NAT advertises our own private address
		address = ""
	}
	return address, via
}

// isBehindNAT reports whether the member is behind NAT, so that dialing it would fail.
func (r *natRoutes) isBehindNAT(name string) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	mapping, ok := r.mappings[name]
	return ok && time.Now().Before(mapping.expires)
}

// write sends a memberlist packet to the member.
func (r *natRoutes) write(b []byte, name, address string) (sent time.Time, err error) {
	direct, via := r.routeTo(name, address)
	if via != "" {
		sent, err = r.send(natPacket{kind: kindRelay, name: name, body: b}.encode(r.keyring.GetPrimaryKey()), via)
	}
	if direct != "" {
		sent, err = r.send(b, direct)
	}
	if sent.IsZero() && err == nil {
		sent = time.Now()
	}
	return sent, err
}

// natChanged wakes the callers of Wait.
func (g *Gossip) natChanged() {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.notifyViewLocked()
}

// BehindNAT reports whether this node is behind NAT, and if so returns its address as other nodes see
// it.
func (g *Gossip) BehindNAT() (at netip.AddrPort, behindNAT bool) {
	g.transport.nat.mu.Lock()
	defer g.transport.nat.mu.Unlock()
	return g.transport.nat.observedAddrLocked()
}
