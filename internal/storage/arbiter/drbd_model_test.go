// This file models DRBD 8.4 on three hosts, of which two are paired at a time.

package arbiter

import "github.com/cluster/cluster/cluster"

type diskState uint8

const (
	unknown diskState = iota // for a local disk: the resource is down
	diskless
	inconsistent
	outdated
	consistent
	upToDate
)

var diskStates = []cluster.DiskState{
	"", cluster.DiskDetached, cluster.DiskInconsistent, cluster.DiskOutdated, cluster.DiskConsistent, cluster.DiskUpToDate,
}

type connState uint8

const (
	standAlone connState = iota
	connecting
	connected
	broken // the host still reports a connection, and writes block
)

var connStates = []cluster.ConnectionState{
	cluster.ConnectionStandAlone, cluster.ConnectionConnecting, cluster.ConnectionConnected, cluster.ConnectionConnected,
}

// storage survives a power cut.
type storage struct {
	metadata     diskState // inconsistent, outdated or consistent; unknown if there is no storage
	peerOutdated bool      // makes a consistent disk attach as UpToDate
	ahead        bool      // it has a newer data generation UUID than the last common one
	wasPrimary   bool      // it was not demoted cleanly, so a connection starts a resynchronization
	complete     bool      // the truth, which DRBD does not know: it has every acknowledged write
}

// kernel is the state of the resource.
type kernel struct {
	disk, peerDisk diskState
	conn           connState
	peer           uint8 // the host to connect to
	primary        bool
	fenced         bool // I/O is suspended until the handler succeeds
	handlerCalled  bool
	handlerPassed  bool // it has seen the permit, and has yet to exit
}

type host struct {
	storage
	kernel
	permit bool
}

// hosts are the data path.
type hosts [3]host

func (h *host) attached() bool { return h.disk > diskless }

func (h *host) suspended() bool {
	return h.fenced || h.primary && h.disk != upToDate && h.peerDisk != upToDate
}

func (h *host) peerIsBehind() bool { return h.peerDisk == inconsistent || h.peerDisk == outdated }

// linked returns the host's peer while their connection works, or nil.
func (hs *hosts) linked(h *host) *host {
	if h.conn != connected {
		return nil
	}
	return &hs[h.peer]
}

func (hs *hosts) observe(h *host) cluster.DRBDState {
	if h.disk == unknown {
		return cluster.DRBDState{}
	}
	s := cluster.DRBDState{Disk: diskStates[h.disk], Primary: h.primary, Suspended: h.suspended(), Connection: connStates[h.conn]}
	if h.conn >= connected {
		s.PeerDisk, s.PeerPrimary = diskStates[h.peerDisk], h.conn == connected && hs[h.peer].primary
	}
	return s
}

// writeMetadata runs after every event.
func (hs *hosts) writeMetadata() {
	for i := range hs {
		h := &hs[i]
		if !h.attached() {
			continue
		}
		h.metadata, h.peerOutdated = min(h.disk, consistent), h.peerIsBehind()
		peer := hs.linked(h)
		alone := h.canWrite() && (peer == nil || peer.disk != upToDate)
		h.ahead = h.ahead || alone || peer != nil && peer.primary && peer.disk == diskless && h.disk == upToDate
	}
}

func (h *host) attach() {
	if h.disk == unknown {
		h.disk = h.metadata
		if h.disk == consistent && h.peerOutdated {
			h.disk, h.peerDisk = upToDate, outdated
		}
	}
}

// detach is a disk error or timeout. It neither suspends I/O nor changes the metadata.
func (hs *hosts) detach(h *host) {
	h.disk = diskless
	if peer := hs.linked(h); peer != nil {
		peer.peerDisk = diskless
	}
}

func (hs *hosts) breakLink(h *host) {
	if peer := hs.linked(h); peer != nil {
		h.conn, peer.conn = broken, broken
	}
}

// disconnect ends the host's side of a connection, or its attempts to connect.
func (hs *hosts) disconnect(h *host, next connState) {
	if h.conn == standAlone {
		return
	}
	hs.breakLink(h)
	if h.conn = next; next == standAlone {
		h.peer = 0
	}
	if !h.peerIsBehind() {
		h.peerDisk, h.fenced, h.handlerCalled = unknown, h.primary, h.primary
	}
}

// outdate is a secondary's disconnection without --force, after which the primary just continues.
func (hs *hosts) outdate(h *host) {
	h.disk, hs.linked(h).peerDisk = outdated, outdated
	hs.disconnect(h, standAlone)
}

func (hs *hosts) down(h *host) {
	hs.breakLink(h)
	h.kernel = kernel{}
}

func (h *host) finishHandler() {
	if h.handlerPassed = false; h.disk == upToDate {
		h.peerDisk, h.fenced = outdated, false
	}
}

func (hs *hosts) promote(h *host) {
	peer := hs.linked(h)
	switch {
	case h.conn == broken || peer != nil && (peer.primary || h.disk != upToDate && h.peerDisk != upToDate):
		return
	case peer == nil && (h.disk < consistent || !h.peerIsBehind() && !h.permit):
		return
	case peer == nil:
		h.disk, h.peerDisk = upToDate, outdated
	}
	h.primary, h.wasPrimary = true, h.wasPrimary || h.attached()
}

// handshake connects two hosts, or leaves them StandAlone. It reports a split brain. If both
// crashed as primaries, a is the source.
func (hs *hosts) handshake(a, b *host) (splitBrain bool) {
	source, target := syncDirection(a, b)
	splitBrain = a.disk > inconsistent && b.disk > inconsistent && a.ahead && b.ahead
	refuses := func(h, peer *host) bool { // a diskless primary accepts only the UUID of the data that it exposes
		return h.primary && (h == target || h.disk == diskless && (h.ahead || !peer.complete))
	}
	if splitBrain || a.primary && b.primary || refuses(a, b) || refuses(b, a) {
		hs.disconnect(a, standAlone)
		hs.disconnect(b, standAlone)
		return splitBrain
	}
	if target != nil {
		target.disk, target.complete, source.ahead = inconsistent, false, true
	}
	for _, h := range []*host{a, b} {
		h.conn, h.fenced, h.handlerCalled, h.handlerPassed = connected, false, false, false
		if h.disk > inconsistent { // even if the peer is diskless, so that nothing was compared
			h.disk = upToDate
		}
	}
	a.peerDisk, b.peerDisk = b.disk, a.disk
	return false
}

func syncDirection(a, b *host) (source, target *host) {
	if !a.attached() || !b.attached() || max(a.disk, b.disk) == inconsistent {
		return nil, nil
	}
	for _, wins := range [][2]bool{
		{b.disk == inconsistent, a.disk == inconsistent},
		{a.ahead, b.ahead},
		{a.wasPrimary && !a.primary, b.wasPrimary && !b.primary},
	} {
		if wins[0] {
			return a, b
		}
		if wins[1] {
			return b, a
		}
	}
	return nil, nil
}

// finishSync completes a resynchronization on the target. The source learns of it later.
func (h *host) finishSync(source *host) {
	h.disk, h.complete, h.ahead, h.wasPrimary = upToDate, source.complete, false, false
	source.ahead = false
}

func (h *host) acknowledgeSync() {
	h.peerDisk, h.ahead, h.wasPrimary = upToDate, false, h.primary
}

func (h *host) canWrite() bool { return h.primary && !h.suspended() && h.conn != broken }

// servesAll reports whether the host's reads return every acknowledged write.
func (hs *hosts) servesAll(h *host) bool {
	if h.disk == upToDate {
		return h.complete
	}
	return hs.linked(h).complete
}

// write acknowledges a write, which reaches the attached disks of the host and of its linked peer.
func (hs *hosts) write(h *host) {
	for i := range hs {
		other := &hs[i]
		other.complete = other.complete && other.attached() && (other == h || other == hs.linked(h))
	}
}
