package tunnel

import (
	"context"
	"fmt"
	"math/rand/v2"
	"net/netip"
	"os"
	"slices"
	"time"

	"github.com/vishvananda/netlink"

	"github.com/cluster/cluster/cluster"
)

const (
	// reconcileInterval is how often all is looked at without a reason: what others removed is made again, silent peers are looked for where they say they are.
	reconcileInterval = 15 * time.Second

	// natReconcileInterval is look for a node to which nobody connects.
	natReconcileInterval = 5 * time.Second

	minRetryDelay = 200 * time.Millisecond
	maxRetryDelay = 30 * time.Second
)

// wgDevice is WireGuard on this machine, by the kernel or a process. It may be used concurrently.
type wgDevice interface {
	read() (deviceState, error)
	apply(deviceChange) error
	close() // leaves it as it is
}

// Run has the tunnel be there while Use says that allocations have networks and others have some too, until ctx ends. Then it stays as it is: what it
// carries goes on. Faults are told in the log and by State, and tried again.
func (t *Tunnel) Run(ctx context.Context) error {
	r := &runner{Tunnel: t, watchdog: handshakeWatchdog{}, lastSeen: lastSeen{}, paths: pathTable{}}
	defer r.closeDevice()
	retry, crashes := minRetryDelay, 0
	for {
		changed, members := t.Changed(), t.config.Changed()
		wait, err := r.reconcile(ctx)
		if ctx.Err() != nil {
			return nil
		}
		if err != nil && r.hasProcessExited() && crashes < 3 { // while it was asked
			crashes++
			r.closeDevice()
			continue
		}
		t.setError(err)
		if err != nil {
			r.closeDevice() // what is held may be what is broken
			wait, retry = retry, min(2*retry, maxRetryDelay)
		} else {
			retry, crashes = minRetryDelay, 0
		}
		if r.await(ctx, wait, changed, members); ctx.Err() != nil {
			return nil
		}
	}
}

// await returns when it is time for the next step, after wait at the latest. Meanwhile it searches paths.
func (r *runner) await(ctx context.Context, wait time.Duration, changed, members <-chan struct{}) {
	timer := time.NewTimer(wait)
	defer timer.Stop()
	for {
		select {
		case <-r.nextRound():
			if !r.probeRound() {
				continue
			}
		case <-timer.C:
		case <-changed:
		case <-members:
		case <-r.processExited():
		case <-ctx.Done():
		}
		return
	}
}

// runner is what Run alone knows.
type runner struct {
	*Tunnel
	device         wgDevice  // nil: none is held
	unusedSince    time.Time // since when no allocation has a network; zero: one has
	warnedOverlaps []netip.Prefix
	routedRange    cluster.AddressRange // to which packets are led; zero: not known

	watchdog    handshakeWatchdog
	nextResetAt time.Time // before which nobody is greeted anew
	lastSeen    lastSeen

	peers       []peer // of the last step, each of which has a path
	paths       pathTable
	prober      *prober   // nil: no path is searched
	roundAt     time.Time // when the next round is
	probeWarned bool      // it was told that there can be none
}

// idleInterval is as good as for ever: news wake Run.
const idleInterval = 24 * time.Hour

// reconcile brings the machine to what is wanted, and returns when to look again.
func (r *runner) reconcile(ctx context.Context) (next time.Duration, err error) {
	r.mu.Lock()
	subnet, key := r.subnet, r.key
	r.mu.Unlock()
	link, err := r.findLink()
	if err != nil {
		return 0, fmt.Errorf("find interface %s: %w", r.config.Link, err)
	}
	if subnet == (cluster.Subnet{}) {
		r.peers = nil
		return r.removeIfIdle(link != nil)
	}
	r.unusedSince = time.Time{}
	if r.hasProcessExited() {
		r.config.Log.Warn("userspace WireGuard exited; restarting it")
		r.closeDevice()
	}
	peers := peersOf(r.config.Self, subnet, r.config.Members())
	if len(peers) == 0 && link == nil {
		r.closeDevice()
		return idleInterval, nil
	}
	if link == nil {
		r.closeDevice()
		if link, err = r.createLink(); err != nil {
			return 0, err
		}
	}
	if err := r.syncNetwork(link, subnet, peers); err != nil { // first, or packets would leave by the default route, as they are
		return 0, err
	}
	if r.device == nil {
		if r.device, err = r.openDevice(ctx, link); err != nil {
			return 0, err
		}
	}
	have, err := r.device.read()
	if err != nil {
		return 0, err
	}
	now := time.Now()
	self := r.selfPeer()
	if self.isBehindNAT() {
		r.lastSeen.update(have, now)
		self.reachable = reachablePeers(peers, func(p peer) bool { return r.lastSeen.isReachable(have, p, now) })
		r.updateRecord(func(record *cluster.Tunnel) { record.Heard = self.reachable })
	}
	assignNextHops(self, peers, now)
	c := diffDevice(have, key, r.config.Port, peers, now)
	if !now.Before(r.nextResetAt) {
		if c.peers = append(c.peers, r.watchdog.resets(have, peers, r.sessionLifetime, now)...); len(c.peers) > 0 {
			r.nextResetAt = now.Add(handshakeRetryDelay + rand.N(handshakeRetryDelay)) // or both ends would greet at once again
		}
	}
	if !c.isEmpty() {
		if err := r.device.apply(c); err != nil {
			return 0, err
		}
	}
	if r.peers = peers; r.prober == nil {
		r.roundAt = now // one may be new
	}
	switch {
	case r.nextResetAt.After(now):
		return r.nextResetAt.Sub(now), nil
	case self.isBehindNAT():
		return natReconcileInterval, nil
	}
	return reconcileInterval, nil
}

// selfPeer is this node as others see it.
func (t *Tunnel) selfPeer() peer {
	self := peer{node: t.config.Self}
	if t.config.Behind != nil {
		self.natAddr = t.config.Behind()
	}
	if record := t.Record(); record != nil {
		self.reachable = record.Heard
	}
	return self
}

// syncNetwork has packets find their way to the peers.
func (r *runner) syncNetwork(link netlink.Link, subnet cluster.Subnet, peers []peer) error {
	if r.routedRange != subnet.Range && r.routedRange != (cluster.AddressRange{}) { // another was chosen: what led to the old one is in the way of others
		if err := r.removeRouting(r.tableNumber()); err != nil {
			return fmt.Errorf("remove old addresses: %w", err)
		}
	}
	r.routedRange = subnet.Range
	own := r.usableRange(subnet.AddressRange)
	if err := r.configureLink(link, own); err != nil {
		return err
	}
	var routed map[netip.Prefix]int
	if len(r.paths) == 0 { // what an earlier agent has found holds until it is found anew
		var err error
		if routed, err = r.routedMTUs(); err != nil {
			return err
		}
	}
	r.paths.syncPeers(peers, routed)
	overlaps, err := r.syncRouting(link, r.usableRange(subnet.Range), own, peers, r.paths)
	if err != nil {
		return err
	}
	if err := r.removeOldTable(); err != nil { // only now, or packets would leave by the default route meanwhile
		return err
	}
	for _, p := range overlaps {
		if !slices.Contains(r.warnedOverlaps, p) {
			r.config.Log.Warn(fmt.Sprintf("the host's network %s overlaps the overlay network and takes precedence; allocations on other nodes with these addresses are unreachable from this node: "+
				"choose another range with `cluster operator network set`", p))
		}
	}
	r.warnedOverlaps = overlaps
	r.mu.Lock()
	r.overlaps = overlaps
	r.mu.Unlock()
	return nil
}

// openDevice takes hold of what encrypts.
func (r *runner) openDevice(ctx context.Context, link netlink.Link) (wgDevice, error) {
	if isKernelWireGuard(link) {
		return kernelDevice{r.config.Link}, nil
	}
	if err := os.MkdirAll(r.config.Dir, 0o700); err != nil {
		return nil, fmt.Errorf("start userspace WireGuard: %w", err)
	}
	p, err := r.ensureProcess(ctx)
	if err != nil {
		return nil, err // and not p: it would be a device that is none
	}
	return p, nil
}

// removeIfIdle takes the tunnel away when it has not been needed for long enough.
func (r *runner) removeIfIdle(exists bool) (time.Duration, error) {
	if r.unusedSince.IsZero() {
		r.unusedSince = time.Now()
	}
	if left := r.config.Linger - time.Since(r.unusedSince); exists && left > 0 {
		return left, nil
	}
	r.mu.Lock()
	published := r.record != nil
	if published && r.subnet == (cluster.Subnet{}) {
		r.record = nil
		r.notifyLocked()
	}
	r.mu.Unlock()
	if !exists {
		return idleInterval, nil
	}
	r.closeDevice()
	return idleInterval, r.Remove()
}

// closeDevice lets go of what encrypts, which goes on.
func (r *runner) closeDevice() {
	r.closeProber()
	if r.device != nil {
		r.device.close()
		r.device = nil
	}
}

// hasProcessExited reports whether the process has ended that encrypts.
func (r *runner) hasProcessExited() bool {
	select {
	case <-r.processExited():
		return true
	default:
		return false
	}
}

// processExited is closed when the process has ended that encrypts; nil if none does.
func (r *runner) processExited() <-chan struct{} {
	if p, ok := r.device.(*userspaceDevice); ok {
		return p.exited
	}
	return nil
}

// setError keeps what is wrong, and logs it when it begins, changes and ends.
func (t *Tunnel) setError(err error) {
	t.mu.Lock()
	before := t.lastErr
	t.lastErr = err
	t.mu.Unlock()
	switch {
	case err == nil && before != nil:
		t.config.Log.Info("allocations on other nodes are reachable again")
	case err != nil && (before == nil || before.Error() != err.Error()):
		t.config.Log.Warn("allocations on other nodes may be unreachable", "err", err)
	}
}

// State looks at the tunnel as it is now.
func (t *Tunnel) State() (State, error) {
	t.mu.Lock()
	s := State{Link: t.config.Link, Port: t.config.Port, Subnet: t.subnet, InTheWay: t.overlaps}
	if t.lastErr != nil {
		s.Problem = t.lastErr.Error()
	}
	t.mu.Unlock()
	link, err := t.findLink()
	if err != nil || link == nil {
		return s, err
	}
	s.There, s.Kernel = true, isKernelWireGuard(link)
	var d wgDevice = kernelDevice{t.config.Link}
	if !s.Kernel {
		if d, err = dialProcess(t.config.Dir); err != nil {
			return s, fmt.Errorf("query userspace WireGuard: %w", err)
		}
	}
	defer d.close()
	have, err := d.read()
	if err != nil {
		return s, err
	}
	routed, err := t.routedMTUs()
	if err != nil {
		return s, err
	}
	peers := peersOf(t.config.Self, s.Subnet, t.config.Members())
	assignNextHops(t.selfPeer(), peers, time.Now())
	for _, p := range peers {
		c := have.peers[p.key]
		s.Peers = append(s.Peers, Peer{Node: p.node, Name: p.name, Subnet: p.subnet, Via: p.via, Hidden: p.isBehindNAT(), MTU: mtuOf(p.subnet, routed),
			Endpoint: c.endpoint, Heard: c.lastHandshake, Sent: c.sent, Received: c.received})
	}
	return s, nil
}
