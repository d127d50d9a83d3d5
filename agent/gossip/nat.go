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
)

// A node behind a router that gives its packets another address (NAT) reaches others and is not reached where it says that it is. Such a node is
// hidden. It greets every other member now and then, so that its router lets their packets in, and they send these where the greeting came from. Two
// hidden nodes have a third one, which both have greeted, pass on what they say to each other.
//
// Nodes greet only those to whom a router leads, once, and say no more if their own address arrives there.

const (
	keepaliveInterval   = 15 * time.Second // routers forget after 30 s
	keepaliveRetryDelay = 300 * time.Millisecond
	maxKeepaliveTries   = 4                // before a member counts as one that does not answer greetings
	keepaliveBackoff    = time.Minute      // between two tries to greet those
	natMappingTTL       = 50 * time.Second // without a greeting
	maxNATMappings      = maxMembers
	maxKeepaliveBatch   = 64 // at once
)

// The packets are told from memberlist's by their first byte.
const (
	natMagic      = 0xf5
	kindKeepalive = 1 // I am sender; cookie is what you gave me
	kindObserved  = 2 // you come from there, and here is your cookie
	kindRelay     = 3 // pass this on to the member
	macSize       = 16
	cookieSize    = 16
	maxName       = 255
)

// natPacket is such a packet.
type natPacket struct {
	kind     byte
	name     string // in memberlist: of who greets, who has seen, who is to get what is carried
	cookie   [cookieSize]byte
	observed netip.AddrPort // kindObserved
	to       string         // kindObserved: in memberlist, of who is told. It is not sent, and yet signed: nobody else believes the packet
	body     []byte         // kindRelay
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

// decodeNATPacket reads what was written with one of the keys, to the member self if it is to one alone.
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

// macOf proves that somebody of the cluster wrote the text, to whom if it is to one member alone.
func macOf(key, text []byte, to string) []byte {
	own := sha256.Sum256(append([]byte("cluster gossip hidden 1\x00"), key...))
	h := hmac.New(sha256.New, own[:])
	h.Write(text)
	h.Write([]byte(to))
	return h.Sum(nil)[:macSize]
}

// natRoutes are the ways to and from hidden nodes. They may be used concurrently.
type natRoutes struct {
	addr        netip.AddrPort // of this node, as it says
	name        string         // in memberlist
	keyring     *memberlist.Keyring
	isLocal     func(netip.Addr) bool // no router leads there
	send        func(b []byte, to string) (time.Time, error)
	secret      [32]byte      // of cookies
	wakeCh      chan struct{} // somebody is to be greeted; has room for one
	onNATChange func()        // called when the node learns that it is hidden, or is not any more

	mu       sync.Mutex                 // guards what follows
	mappings map[string]natMapping      // by name
	peers    map[string]*keepaliveState // by name: every living member but this one
}

// natMapping is where a hidden node is reached from here.
type natMapping struct {
	at      netip.AddrPort
	expires time.Time
}

// keepaliveState is what this node knows of its greetings to another.
type keepaliveState struct {
	at         netip.AddrPort
	run        version
	routed     bool // a router leads there; once judged
	classified bool
	next       time.Time // to greet; zero: at once
	tries      int       // since the last answer
	lastReply  time.Time
	observed   netip.AddrPort // what this node looks like there; invalid: not known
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

// updatePeer takes in that a member is alive, or is not any more.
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
	if known := r.peers[name]; known == nil || known.run != run { // one that started again knows nobody
		r.peers[name] = &keepaliveState{at: at, run: run}
		notify(r.wakeCh)
	}
}

// observedAddrLocked is as which address others see this node, if that is another than it says.
func (r *natRoutes) observedAddrLocked() (at netip.AddrPort, behindNAT bool) {
	var newest time.Time
	for _, a := range r.peers {
		if a.observed.IsValid() && a.observed != r.addr && a.lastReply.After(newest) {
			at, behindNAT, newest = a.observed, true, a.lastReply
		}
	}
	return at, behindNAT
}

// run greets until ctx ends.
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

// classifyPeers finds out to whom routers lead.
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

// sendKeepalives greets those whose turn it is, and returns when the next one is.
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
			continue // there is no need, or nobody understands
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
		r.send(g.encode(r.keyring.GetPrimaryKey()), g.to) // one that is lost is said again
	}
	return max(next.Sub(now), 10*time.Millisecond)
}

// handlePacket takes in a packet, and reports whether it was one of these.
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

// handleKeepalive tells who greets where it comes from. What it says counts once it has shown that it gets the answer: else old packets, sent again from
// elsewhere, would lead astray.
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

// handleObserved takes in what another says to a greeting.
func (r *natRoutes) handleObserved(n natPacket) {
	if n.observed.Addr() == r.addr.Addr() || r.isLocal(n.observed.Addr()) { // another port, or another address of this machine: no router's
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
	if a.cookie != n.cookie {
		a.cookie, a.next = n.cookie, time.Time{} // it wants to hear it again
	} else {
		a.next = a.lastReply.Add(keepaliveInterval)
	}
	now, is := r.observedAddrLocked()
	r.mu.Unlock()
	notify(r.wakeCh)
	if was != is || before.Addr() != now.Addr() {
		r.onNATChange()
	}
}

// handleRelay carries on what one hidden node says to another.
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

// routeTo are the ways on which a packet for the member is sent: where it says that it is, unless that leads nowhere, and by another member if both are hidden.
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
	if address == r.addr.String() { // another hidden node says the same address
		address = ""
	}
	return address, via
}

// isBehindNAT reports whether connections to the member are in vain.
func (r *natRoutes) isBehindNAT(name string) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	mapping, ok := r.mappings[name]
	return ok && time.Now().Before(mapping.expires)
}

// write sends a packet of memberlist to the member.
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

// natChanged makes waiters look again.
func (g *Gossip) natChanged() {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.notifyViewLocked()
}

// Hidden is as which address others see this node, where its packets get another than it says: it is behind a router that translates addresses.
func (g *Gossip) Hidden() (at netip.AddrPort, behindNAT bool) {
	g.transport.nat.mu.Lock()
	defer g.transport.nat.mu.Unlock()
	return g.transport.nat.observedAddrLocked()
}
