// This file models the servers, the agents and all faults around the real arbiter.

package arbiter

import (
	"cmp"
	"encoding/json"

	"github.com/cluster/cluster/cluster"
)

// world is one state of the model. It is comparable and small, so records and steps are interned.
type world struct {
	hosts   hosts
	agents  [3]agent
	record  uint16
	written bool // a write was acknowledged
	// While the record's generation is 0, changes are in flight. Advancing it discards them, which
	// keeps the model finite.
	delayed [3]uint8
}

type agent struct {
	saved     uint16 // the saved record, which survives a power cut
	stale     uint16 // an old record that it still decides on
	pending   uint8  // the rest of the step that it has decided on
	peer      uint8  // for a pending Connect
	formatted bool
}

// Host i has the node ID and the replica ID i+1.
func idOf(host int) cluster.ID { return cluster.ID{byte(host + 1)} }

// sabotage removes a safety rule. The zero value removes none.
type sabotage struct {
	// step replaces the result of Decide.
	step func(step Step, r *cluster.Replication, id cluster.ID, local Local) Step
	// apply replaces Apply.
	apply func(r *cluster.Replication, c Change) (*cluster.Replication, error)

	noCompareAndSet, noKill, trustSnapshots bool
}

// model generates the successors of a world.
type model struct {
	sabotage
	creation, rebuilds, restores bool // what to explore besides the life of one pair

	records []*cluster.Replication
	numbers map[string]uint16
	edits   map[edit]uint16
	steps   []Step
}

// edit is a memoized change of a record.
type edit struct {
	name          string
	record, saved uint16
	host          int
}

// event is a transition. A fault is one that a healthy cluster does not make by itself.
type event struct {
	host      int
	name      string
	fault     bool
	violation string
}

type yield func(event, *world)

// Violations.
const (
	lostWrite  = "an acknowledged write is lost"
	twoWriters = "two hosts acknowledge writes"
	splitBrain = "the replicas have diverged"
)

// start returns the world in which a new volume was just stored, or else a healthy one.
func (m *model) start() world {
	m.records, m.steps = []*cluster.Replication{nil}, []Step{{}}
	m.numbers, m.edits = map[string]uint16{}, map[edit]uint16{}
	if m.creation {
		return world{record: m.intern(newRecord())}
	}
	w := world{record: m.intern(redundantRecord()), written: true}
	for i := range 2 {
		w.agents[i].saved = m.intern(unreported(redundantRecord()))
		w.hosts[i].storage = storage{metadata: consistent, wasPrimary: i == 0, complete: true}
		w.hosts[i].kernel = kernel{disk: upToDate, peerDisk: upToDate, conn: connected, peer: uint8(1 - i), primary: i == 0}
	}
	return w
}

func newRecord() *cluster.Replication {
	return &cluster.Replication{Primary: idOf(0), Replicas: []cluster.Replica{
		{ID: idOf(0), NodeID: idOf(0), State: cluster.ReplicaNew}, {ID: idOf(1), NodeID: idOf(1), State: cluster.ReplicaNew},
	}}
}

// redundantRecord returns the record of a formatted volume on the first two hosts.
func redundantRecord() *cluster.Replication {
	r := newRecord()
	r.Formatted, r.Revision = true, 1
	r.Replicas[0].State, r.Replicas[1].State = cluster.ReplicaCurrent, cluster.ReplicaCurrent
	return r
}

func (m *model) intern(r *cluster.Replication) uint16 {
	r.Epoch, r.Generation = 0, 0
	for i := range r.Retired {
		r.Retired[i].State = ""
	}
	key, _ := json.Marshal(r)
	if m.numbers[string(key)] == 0 {
		m.numbers[string(key)] = uint16(len(m.records))
		m.records = append(m.records, r)
	}
	return m.numbers[string(key)]
}

func (m *model) internStep(step Step) uint8 {
	for i, known := range m.steps {
		if known == step {
			return uint8(i)
		}
	}
	m.steps = append(m.steps, step)
	return uint8(len(m.steps) - 1)
}

type recordEdit func(*cluster.Replication) (*cluster.Replication, error)

// edited returns the record after f, or 0 if f refuses.
func (m *model) edited(key edit, f recordEdit) uint16 {
	number, known := m.edits[key]
	if !known {
		if next, err := f(m.records[key.record]); err == nil {
			number = m.intern(next)
		}
		m.edits[key] = number
	}
	return number
}

func (m *model) successors(w *world, yield yield) {
	emit := func(e event, next *world) {
		next.hosts.writeMetadata()
		e.violation = cmp.Or(e.violation, m.runTasks(next))
		yield(e, next)
	}
	for i := range w.hosts {
		m.agentEvents(w, i, emit)
		kernelEvents(w, i, emit)
		m.faults(w, i, emit)
	}
	m.leaderEvents(w, emit)
}

// commit stores a record. As a fault, another agent does not receive it yet.
func (m *model) commit(w world, record uint16, e event, yield yield) {
	old := w.record
	w.record = record
	if !m.noCompareAndSet {
		w.delayed = [3]uint8{}
		for i := range w.agents {
			if a := &w.agents[i]; m.steps[a.pending].Change != "" {
				a.pending, a.peer = 0, 0
			}
		}
	}
	yield(e, new(w))
	for i, a := range w.agents {
		if i != e.host && a.stale == 0 && a.saved != 0 && m.representative(old, i) != m.representative(record, i) {
			next := w
			next.agents[i].stale = m.representative(old, i)
			yield(event{host: e.host, name: e.name + ", unseen by " + hostNames[i], fault: true}, &next)
		}
	}
}

// representative returns the first known record on which the agent always takes the same actions,
// given that its changes fail.
func (m *model) representative(record uint16, i int) uint16 {
	key := edit{name: "representative", record: record, host: i}
	if m.edits[key] == 0 {
		r := m.records[record]
		behavior := []byte{byte(i), byte(r.Revision), r.Replicas[0].ID[0] + r.Replicas[1].ID[0]}
		for local := range allLocals {
			step := m.nextStep(r, i, local)
			behavior = append(behavior, m.internStep(when(step.Change == "", step)))
		}
		m.edits[key] = cmp.Or(m.numbers[string(behavior)], record)
		m.numbers[string(behavior)] = m.edits[key]
	}
	return m.edits[key]
}

func allLocals(yield func(Local) bool) {
	for _, disk := range diskStates {
		for _, peerDisk := range diskStates {
			for flags := range 3 << 6 {
				bit := func(n int) bool { return flags>>n&1 == 1 }
				if !yield(Local{Exists: bit(0), Permit: bit(1), Formatted: bit(2), DRBDState: cluster.DRBDState{
					Disk: disk, PeerDisk: peerDisk, Primary: bit(3), PeerPrimary: bit(4), Suspended: bit(5), Connection: connStates[flags>>6],
				}}) {
					return
				}
			}
		}
	}
}

func (m *model) nextStep(r *cluster.Replication, i int, local Local) Step {
	step := Decide(r, idOf(i), local)
	if m.step != nil {
		return m.step(step, r, idOf(i), local)
	}
	return step
}

func (m *model) propose(w world, i int, kind Kind, e event, yield yield) {
	saved := w.agents[i].saved
	record := m.edited(edit{string(kind), w.record, saved, i}, func(r *cluster.Replication) (*cluster.Replication, error) {
		c := Propose(kind, r, idOf(i), Local{Saved: m.records[saved]})
		if m.apply != nil {
			return m.apply(r, c)
		}
		return Apply(r, c, 0)
	})
	if record != 0 {
		m.commit(w, record, e, yield)
	}
}

func (m *model) agentEvents(w *world, i int, yield yield) {
	if kind := m.steps[w.delayed[i]].Change; kind != "" {
		next := *w
		next.delayed[i] = 0
		m.propose(next, i, kind, event{host: -1, name: "delayed " + string(kind) + " of " + hostNames[i]}, yield)
	}
	if w.agents[i].stale != 0 {
		next := *w
		next.agents[i].stale = 0
		yield(event{host: i, name: "receives the record"}, &next)
	}
	next := *w
	a := &next.agents[i]
	switch step := m.steps[a.pending]; {
	case step.Change != "":
		a.pending = m.internStep(Step{Action: step.Action})
		m.propose(next, i, step.Change, event{host: i, name: string(step.Change)}, yield)
	case step.Action != "":
		violation := m.act(&next, i, step.Action)
		a.pending, a.peer = 0, 0
		yield(event{host: i, name: string(step.Action), violation: violation}, &next)
	default:
		if m.decide(&next, i); next != *w {
			yield(event{host: i, name: "decides"}, &next)
		}
	}
}

// view returns the number of the record that the agent knows, and what it observes.
func (m *model) view(w *world, i int) (uint16, Local) {
	a, h, record := &w.agents[i], &w.hosts[i], w.record
	if a.stale != 0 {
		record = a.stale
	}
	return record, Local{
		DRBDState: w.hosts.observe(h), Exists: h.metadata != unknown, Permit: h.permit, Formatted: a.formatted, Saved: m.records[a.saved],
	}
}

func (m *model) decide(w *world, i int) {
	number, local := m.view(w, i)
	a, r := &w.agents[i], m.records[number]
	if MustSave(r, idOf(i), local.Saved) {
		a.saved = m.edited(edit{name: "save", record: number}, func(r *cluster.Replication) (*cluster.Replication, error) {
			return unreported(r), nil // Adopt uses no more than this
		})
	}
	a.formatted = a.formatted && !r.Formatted
	step := m.nextStep(r, i, local)
	if step.Change != "" && a.stale != 0 {
		return // the compare-and-set fails
	}
	if a.pending = m.internStep(step); step.Action == Connect {
		_, peer := r.Pair(idOf(i))
		a.peer = peer.ID[0] - 1
	}
}

func (m *model) act(w *world, i int, action Action) (violation string) {
	hs, h := &w.hosts, &w.hosts[i]
	switch action {
	case Create:
		h.storage = storage{metadata: inconsistent}
	case Attach:
		h.attach()
		w.agents[i].formatted = false
	case Connect:
		if h.disk != unknown {
			h.conn, h.peer = connecting, w.agents[i].peer
		}
	case Disconnect:
		hs.disconnect(h, standAlone)
	case Format:
		return format(w, i)
	case Grant, Revoke:
		h.permit = action == Grant
	case Resume:
		h.handlerCalled = h.fenced
	case Promote:
		hs.promote(h)
	case Demote:
		if h.canWrite() { // otherwise the unmount blocks
			h.primary, h.wasPrimary = false, h.wasPrimary && !h.attached()
		}
	case Fence:
		if m.noKill && h.fenced && w.written {
			hs.write(h)
		}
		hs.down(h)
	case Down:
		hs.down(h)
	case Delete:
		h.storage = storage{}
	default:
		return "unexpected action " + string(action)
	}
	return ""
}

// format forces the promotion, which starts a full synchronization.
func format(w *world, i int) (violation string) {
	h := &w.hosts[i]
	peer := w.hosts.linked(h)
	if w.written {
		return lostWrite
	}
	if peer != nil && h.attached() && !peer.primary && h.disk >= peer.disk {
		h.disk, h.primary, h.wasPrimary, h.complete = upToDate, true, true, true
		peer.peerDisk, peer.complete = upToDate, peer.disk == upToDate
		w.agents[i].formatted = true
	}
	return ""
}

// attempt returns a function that yields the world after change, if the condition holds.
func attempt(w *world, i int, fault bool, yield yield) func(bool, string, func(*world, *host)) {
	return func(condition bool, name string, change func(*world, *host)) {
		if condition {
			next := *w
			change(&next, &next.hosts[i])
			yield(event{host: i, name: name, fault: fault}, &next)
		}
	}
}

func kernelEvents(w *world, i int, yield yield) {
	try, h := attempt(w, i, false, yield), &w.hosts[i]
	peer := w.hosts.linked(h)
	try(h.conn == broken, "notices the lost connection", func(w *world, h *host) { w.hosts.disconnect(h, connecting) })
	try(h.handlerCalled, "handler runs", func(_ *world, h *host) {
		h.handlerCalled, h.handlerPassed = false, h.handlerPassed || h.permit
	})
	try(h.handlerPassed, "handler succeeds", func(_ *world, h *host) { h.finishHandler() })
	try(peer != nil && h.disk == inconsistent && peer.disk == upToDate, "is resynchronized", func(w *world, h *host) {
		h.finishSync(w.hosts.linked(h))
	})
	try(peer != nil && h.peerDisk == inconsistent && peer.disk == upToDate, "sees the peer UpToDate", func(_ *world, h *host) {
		h.acknowledgeSync()
	})
	if other := w.hosts[h.peer]; h.conn == connecting && other.conn == connecting && int(other.peer) == i {
		next, e := *w, event{host: i, name: "handshake"}
		if next.hosts.handshake(&next.hosts[i], &next.hosts[h.peer]) {
			e.violation = splitBrain
		}
		yield(e, &next)
	}
}

// runTasks acknowledges a write wherever DRBD allows one, which is the worst case.
func (m *model) runTasks(w *world) (violation string) {
	writers := 0
	for i := range w.hosts {
		h, saved := &w.hosts[i], m.records[w.agents[i].saved]
		if !h.canWrite() || !saved.Formatted {
			continue
		}
		if writers++; writers > 1 {
			return twoWriters
		}
		if !w.hosts.servesAll(h) {
			violation = lostWrite
		}
		w.hosts.write(h)
		w.written = true
	}
	return violation
}

// faults need not include partitions from the servers or frozen hosts: no event ever has to happen.
func (m *model) faults(w *world, i int, yield yield) {
	try, h, a := attempt(w, i, true, yield), &w.hosts[i], w.agents[i]
	peer := w.hosts.linked(h)
	restartAgent := func(w *world, _ *host) {
		if kind := m.steps[a.pending].Change; kind != "" {
			w.delayed[i] = m.internStep(Step{Change: kind})
		}
		w.agents[i] = agent{saved: a.saved}
	}
	try(a.pending != 0, "agent restarts or times out", restartAgent)
	try(h.disk != unknown, "loses power", func(w *world, h *host) {
		restartAgent(w, h)
		w.hosts.down(h)
		h.permit = false
	})
	try(peer != nil, "link fails", func(w *world, h *host) { w.hosts.breakLink(h) })
	try(h.attached(), "disk fails for a while", func(w *world, h *host) { w.hosts.detach(h) })
	try(h.attached(), "disk is lost", func(w *world, h *host) {
		w.hosts.detach(h)
		h.storage = storage{}
	})
	try(peer != nil && peer.primary && peer.disk == upToDate && h.disk == upToDate, "outdates itself", func(w *world, h *host) {
		w.hosts.outdate(h)
	})
}

// leaderEvents makes every request at every moment, however unwise.
func (m *model) leaderEvents(w *world, yield yield) {
	r := m.records[w.record]
	try := func(condition, fault bool, name string, f recordEdit) {
		if !condition {
			return
		}
		if record := m.edited(edit{name: name, record: w.record}, f); record != 0 {
			m.commit(*w, record, event{host: -1, name: name, fault: fault}, yield)
		}
	}
	try(!r.Failover, true, "failover", RequestFailover)
	try(r.Target.IsZero(), w.hosts[r.Primary[0]-1].disk != diskless, "switchover", RequestSwitchover)
	try(!r.Target.IsZero() || r.Replacement != nil, false, "cancel", func(r *cluster.Replication) (*cluster.Replication, error) {
		return CancelRequest(r), nil
	})
	try(m.rebuilds && r.Revision == 1 && w.agents[2].saved == 0, true, "rebuild", func(r *cluster.Replication) (*cluster.Replication, error) {
		return RequestRebuild(r, idOf(2), idOf(2), "")
	})
	restore := func(snapshot func() *cluster.Replication) recordEdit {
		return func(*cluster.Replication) (*cluster.Replication, error) {
			if m.trustSnapshots {
				return snapshot(), nil
			}
			return InEpoch(snapshot(), 1), nil
		}
	}
	try(m.restores && r.Formatted, true, "recover", restore(r.Clone))
	try(m.restores && r.Formatted, true, "restore a snapshot of the first pair", restore(redundantRecord))
	try(m.restores && r.Formatted, true, "restore a snapshot from before the format", restore(newRecord))
}
