// This file keeps an overloaded node from adding to the overload. Late acks would make it suspect healthy
// members, and each suspicion and its refutation are broadcast by all nodes, which delays further acks.

package gossip

import (
	"context"
	"crypto/aes"
	"crypto/cipher"
	"math"
	"sync"
	"time"

	"github.com/hashicorp/memberlist"

	"github.com/cluster/cluster/internal/timeutil"
)

const (
	lagInterval = 500 * time.Millisecond // how often the lateness of a timer is sampled
	// toleratedLag is the lateness of a healthy node's timers. A probe needs several wakeups on two
	// nodes, so the rest extends timeouts lagFactor times.
	toleratedLag = 20 * time.Millisecond
	lagFactor    = 20
	// A revival is a member that was declared dead, and is alive without a restart. The end of a small
	// partition causes a few. Each further one extends timeouts by revivalCost.
	toleratedRevivals = 10
	revivalCost       = 200 * time.Millisecond
	overloadHalfLife  = 5 * time.Second
	maxExtension      = 8 * time.Second // with a probe's own timeout, less than streamLifetime
	// In a burst, a broadcast packet waits for 1/paceDivisor of the extension, and at most maxPace. Unpaced, a node
	// sends one every 25 ms.
	paceDivisor = 8
	maxPace     = 250 * time.Millisecond
	// A node that mostly sleeps is woken in time even if its host has no CPU to spare, and its packets then
	// starve other work. So a node that has sent more than burstPackets recent packets checks whether its
	// threads wait for a CPU contendedRatio times as long as they run. If so, its extension is at least
	// contendedExtension for the rest of the burst, or until contendedFor has passed without that evidence.
	// Probes and acks make up 29 of the packets.
	burstPackets       = 50
	contendedRatio     = 5
	contendedFor       = 10 * time.Second
	contendedExtension = maxExtension / 2
	// In a cluster of up to smallCluster members, even a burst is cheap.
	smallCluster = 16
)

// Overloaded reports whether many members change while this node or its cluster is short of CPU. Checks of other
// nodes would then add load and give wrong results. It is false in a small cluster.
func (g *Gossip) Overloaded() bool {
	return !g.isSmall() && g.transport.load.pace() == maxPace
}

func (g *Gossip) isSmall() bool { return g.alive.Load() <= smallCluster }

// Extension returns how much longer than usual this node waits for responses because of overload, in a cluster
// of any size. It is 0 on a healthy node.
func (g *Gossip) Extension() time.Duration { return g.transport.load.extension() }

// cpuTimes returns the process's CPU times where they matter. On a simulated network, they do not.
func (g *Gossip) cpuTimes() cpuTimes {
	if g.config.Transport != nil || g.isSmall() {
		return cpuTimes{}
	}
	return readCPUTimes()
}

// overload is the recent evidence that this node or its cluster is overloaded. The zero value has none.
type overload struct {
	lag       float64 // the greatest lateness beyond toleratedLag, in nanoseconds
	revivals  float64
	packets   float64   // that were sent
	at        time.Time // to which the fields above have decayed
	contended time.Time // when the host was last short of CPU
}

func (o overload) decayed(now time.Time) overload {
	factor := math.Exp2(-float64(max(now.Sub(o.at), 0)) / float64(overloadHalfLife))
	return overload{o.lag * factor, o.revivals * factor, o.packets * factor, now, o.contended}
}

// withLag adds a timer's lateness. Both kinds of evidence are capped, so that they expire in bounded time.
func (o overload) withLag(lag time.Duration, now time.Time) overload {
	o = o.decayed(now)
	o.lag = max(o.lag, float64(min(lag-toleratedLag, maxExtension/lagFactor)))
	return o
}

func (o overload) withPacket(now time.Time) overload {
	o = o.decayed(now)
	o.packets++
	return o
}

// needsCPUTimes reports whether a reading could change the extension soon. Each costs a file per thread.
func (o overload) needsCPUTimes(now time.Time) bool {
	return o.decayed(now).packets > burstPackets && now.Sub(o.contended) > contendedFor-4*lagInterval
}

// withCPUTimes adds two consecutive readings, of which the first may be zero.
func (o overload) withCPUTimes(from, to cpuTimes, now time.Time) overload {
	if ran := to.ran - from.ran; from.ran > 0 && ran > 0 && to.waited-from.waited >= contendedRatio*ran {
		o.contended = now
	}
	return o
}

func (o overload) withRevival(now time.Time) overload {
	o = o.decayed(now)
	o.revivals = min(o.revivals+1, toleratedRevivals+float64(maxExtension/revivalCost))
	return o
}

// extension returns how much longer than usual a member may take to answer. It is 0 on a healthy node.
func (o overload) extension(now time.Time) time.Duration {
	o = o.decayed(now)
	extension := time.Duration(max(o.lag*lagFactor, (o.revivals-toleratedRevivals)*float64(revivalCost)))
	if o.packets > burstPackets && now.Sub(o.contended) < contendedFor {
		extension = max(extension, contendedExtension)
	}
	return min(extension, maxExtension).Truncate(100 * time.Millisecond)
}

// pace returns the pause after a broadcast packet. It is 0 on a healthy node, and for a single change.
func (o overload) pace(now time.Time) time.Duration {
	if o.decayed(now).packets <= burstPackets {
		return 0
	}
	return min(o.extension(now)/paceDivisor, maxPace)
}

// overloadMonitor is an overload that is safe for concurrent use.
type overloadMonitor struct {
	mu    sync.Mutex
	state overload
	due   time.Time // of the next sample; zero before run
}

// run samples the lateness of timers until ctx is done, and the CPU times during a burst.
func (m *overloadMonitor) run(ctx context.Context, readCPUTimes func() cpuTimes) {
	var previous cpuTimes
	for {
		now := time.Now()
		m.mu.Lock()
		m.state, m.due = m.currentLocked(now), now.Add(lagInterval)
		needed := m.state.needsCPUTimes(now)
		m.mu.Unlock()
		var times cpuTimes
		if needed {
			times = readCPUTimes()
			m.mu.Lock()
			m.state = m.state.withCPUTimes(previous, times, now)
			m.mu.Unlock()
		}
		previous = times
		if !timeutil.Sleep(ctx, lagInterval) {
			return
		}
	}
}

// currentLocked includes the lateness of a sample that is overdue, as it is just after a stall.
func (m *overloadMonitor) currentLocked(now time.Time) overload {
	if m.due.IsZero() {
		return m.state
	}
	return m.state.withLag(now.Sub(m.due), now)
}

func (m *overloadMonitor) noteRevival() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.state = m.state.withRevival(time.Now())
}

func (m *overloadMonitor) extension() time.Duration {
	m.mu.Lock()
	defer m.mu.Unlock()
	now := time.Now()
	return m.currentLocked(now).extension(now)
}

func (m *overloadMonitor) pace() time.Duration {
	m.mu.Lock()
	defer m.mu.Unlock()
	now := time.Now()
	return m.currentLocked(now).pace(now)
}

func (m *overloadMonitor) notePacket() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.state = m.state.withPacket(time.Now())
}

// The message types of memberlist's protocol.
const (
	suspectMessage  = 3
	aliveMessage    = 4
	deadMessage     = 5
	compoundMessage = 7 // a count, two bytes of length for each part, and the parts
	userMessage     = 8
	checksumMessage = 12 // four bytes, and a message
)

// isBroadcastPacket reports whether a packet that memberlist has encrypted with the key has only broadcasts.
// A probe or an ack that carries broadcasts comes first in its packet.
func isBroadcastPacket(packet, key []byte) bool {
	const nonceEnd = 1 + 12 // after the version
	sealed, label, err := memberlist.RemoveLabelHeaderFromPacket(packet)
	if err != nil || len(sealed) < nonceEnd {
		return false
	}
	block, err := aes.NewCipher(key)
	if err != nil {
		return false
	}
	gcm, err := cipher.NewGCM(block)
	if err != nil {
		return false
	}
	message, _ := gcm.Open(nil, sealed[1:nonceEnd], sealed[nonceEnd:], []byte(label)) // empty after a key change
	if len(message) > 5 && message[0] == checksumMessage {
		message = message[5:]
	}
	if len(message) > 2 && message[0] == compoundMessage {
		message = message[min(2+2*int(message[1]), len(message)):]
	}
	return len(message) > 0 && (message[0] == suspectMessage || message[0] == aliveMessage || message[0] == deadMessage || message[0] == userMessage)
}
