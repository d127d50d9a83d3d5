package lan

import (
	"maps"
	"sync"
)

// Count counts frames, and their bytes including the 14-byte Ethernet header.
type Count struct{ Frames, Bytes uint64 }

func (c *Count) add(bytes int) { c.Frames++; c.Bytes += uint64(bytes) }

// Flow classifies traffic by IP protocol (6 for TCP, 17 for UDP) and by the lower of its two ports,
// which is usually the server's. Both are 0 for other protocols.
type Flow struct {
	Protocol uint8
	Port     uint16
}

// Traffic holds the counters of a host's interface.
type Traffic struct {
	Sent, Received Count          // Sent includes frames that were dropped later
	Lost           Count          // frames to other hosts that were lost, cut off or blocked
	Flows          map[Flow]Count // sent and received together
}

// meter counts a host's traffic.
type meter struct {
	mu sync.Mutex
	t  Traffic
}

func (m *meter) count(which func(*Traffic) *Count, p packet, bytes int) {
	m.mu.Lock()
	defer m.mu.Unlock()
	which(&m.t).add(bytes)
	var flow Flow
	if p.hasPorts {
		flow = Flow{p.protocol, min(p.from, p.to)}
	}
	if m.t.Flows == nil {
		m.t.Flows = map[Flow]Count{}
	}
	c := m.t.Flows[flow]
	c.add(bytes)
	m.t.Flows[flow] = c
}

func (m *meter) lost(bytes int) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.t.Lost.add(bytes)
}

func (m *meter) read() Traffic {
	m.mu.Lock()
	defer m.mu.Unlock()
	t := m.t
	t.Flows = maps.Clone(t.Flows)
	return t
}

func sent(t *Traffic) *Count     { return &t.Sent }
func received(t *Traffic) *Count { return &t.Received }
