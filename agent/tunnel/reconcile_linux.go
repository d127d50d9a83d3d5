// This file implements the reconcile loop of the WireGuard tunnel.

package tunnel

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"net/netip"
	"os"
	"slices"
	"sync"
	"time"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/timeutil"
)

const (
	// natReconcileInterval replaces reconcileInterval on a node behind NAT.
	natReconcileInterval = 5 * time.Second

	// minRepairInterval limits the rate of repairs, in case another program undoes each one.
	minRepairInterval = 100 * time.Millisecond
)

// retryBackoff is the delay after a reconciliation fails.
var retryBackoff = timeutil.Backoff{Min: 200 * time.Millisecond, Max: 30 * time.Second}

// wgDevice is the local WireGuard device, in the kernel or in userspace. It is safe for concurrent
// use.
type wgDevice interface {
	read() (deviceState, error)
	apply(deviceChange) error
	close() // leaves the device running
}

// Run maintains the tunnel until ctx is done. The tunnel exists while [Tunnel.SetSubnet] has set a
// subnet and other nodes have allocation networks too. It keeps carrying traffic after Run returns.
// Errors are logged, reported by State and retried.
func (t *Tunnel) Run(ctx context.Context) error {
	r := &runner{Tunnel: t, watchdog: handshakeWatchdog{}, lastSeen: lastSeen{}, paths: pathTable{}, portGuardInherited: loadTableNumber(t.config.Dir) != 0}
	defer r.closeDevice()
	var watchers sync.WaitGroup
	defer watchers.Wait()
	hostChanged := make(chan struct{}, 1)
	t.watchHost(ctx, &watchers, hostChanged)
	retry, crashes := retryBackoff.Min, 0
	for {
		changed, members := t.Changed(), t.config.Changed()
		wait, err := r.reconcile(ctx)
		if ctx.Err() != nil {
			return nil
		}
		if err != nil && r.hasProcessExited() && crashes < 3 { // the process exited during a request
			crashes++
			r.closeDevice()
			continue
		}
		if errors.Is(err, netlink.ErrDumpInterrupted) { // the host's network changed while it was read
			r.await(ctx, minRepairInterval, nil, nil, nil)
			continue
		}
		t.setError(err)
		r.reportReplication(err)
		repair := hostChanged
		if err != nil {
			r.closeDevice() // the connection itself may be broken
			repair = nil    // a failed attempt changes the host too, and must not cut its own backoff short
			wait, retry = retry, retryBackoff.Next(retry)
		} else {
			retry, crashes = retryBackoff.Min, 0
		}
		r.await(ctx, wait, changed, members, repair)
		if ctx.Err() != nil {
			return nil
		}
	}
}

// await runs MTU probe rounds until the next reconcile is due, for at most wait.
func (r *runner) await(ctx context.Context, wait time.Duration, changed, members, repair <-chan struct{}) {
	start, timer := time.Now(), time.NewTimer(wait)
	defer timer.Stop()
	for {
		select {
		case <-r.nextRound():
			if !r.probeRound() {
				continue
			}
		case <-repair:
			timer.Reset(minRepairInterval - time.Since(start))
			repair = nil
			continue
		case <-timer.C:
		case <-changed:
		case <-members:
		case <-r.processExited():
		case <-ctx.Done():
		}
		return
	}
}

// runner holds the state that only Run uses.
type runner struct {
	*Tunnel
	device         wgDevice  // nil if not open
	unusedSince    time.Time // when the last allocation network was removed; zero while one exists
	warnedOverlaps []netip.Prefix
	routedRange    cluster.AddressRange // zero if unknown

	replicating        bool       // the last reconcile was for a node with replicas
	portGuard          *portGuard // as last written; nil if none
	portGuardErr       error      // of the last reconcile
	portGuardInherited bool       // a previous agent may have left one

	inherited     []peer // see unknownPeers; they keep their routes and their settings in the device
	inheritedRead bool

	watchdog    handshakeWatchdog
	nextResetAt time.Time // no handshake is reset before this time
	lastSeen    lastSeen

	peers       []peer // from the last reconcile; each has an entry in paths
	paths       pathTable
	prober      *prober   // nil if no search is running
	roundAt     time.Time // time of the next probe round
	probeWarned bool      // the failure to open a prober was logged
}

// idleInterval is effectively forever; changes wake Run.
const idleInterval = 24 * time.Hour

// reconcile brings the host to the desired state and returns the delay until the next call.
func (r *runner) reconcile(ctx context.Context) (next time.Duration, err error) {
	r.mu.Lock()
	subnet, key := r.subnet, r.key
	hasReplicas := r.replication.enabled
	r.mu.Unlock()
	r.replicating = hasReplicas && subnet != (cluster.Subnet{})
	link, err := r.findLink()
	if err != nil {
		return 0, fmt.Errorf("find interface %s: %w", r.config.Link, err)
	}
	if subnet == (cluster.Subnet{}) {
		r.peers = nil
		if !hasReplicas {
			r.portGuardErr = r.syncPortGuard(subnet, nil)
		}
		return r.removeIfIdle(link != nil || r.guard.wanted)
	}
	r.unusedSince = time.Time{}
	if r.hasProcessExited() {
		r.config.Log.Warn("userspace WireGuard exited; restarting it")
		r.closeDevice()
	}
	members := r.config.Members()
	if err := r.inheritPeers(link, subnet, members); err != nil {
		return 0, err
	}
	peers := peersOf(r.config.Self, subnet, members)
	routed := slices.Concat(peers, r.inherited)
	r.portGuardErr = r.syncPortGuard(subnet, routed) // a failure must not cut allocations off
	needed := len(peers) > 0 || link != nil || hasReplicas
	if needed || r.guard.wanted { // first, because the other steps can fail
		if err := r.syncGuard(subnet); err != nil {
			return 0, err
		}
	}
	if !needed {
		r.closeDevice()
		return idleInterval, nil
	}
	if link == nil {
		r.closeDevice()
		if link, err = r.createLink(); err != nil {
			return 0, err
		}
	}
	if err := r.syncNetwork(link, subnet, routed); err != nil { // first, or packets would leave unencrypted by the default route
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
	maps.DeleteFunc(have.peers, func(key cluster.TunnelKey, _ peerStatus) bool { return r.isInherited(key) })
	c := diffDevice(have, key, r.config.Port, peers, now)
	if !now.Before(r.nextResetAt) {
		if c.peers = append(c.peers, r.watchdog.resets(have, peers, r.sessionLifetime, now)...); len(c.peers) > 0 {
			r.nextResetAt = now.Add(handshakeRetryDelay + rand.N(handshakeRetryDelay)) // jitter keeps the two ends from colliding again
		}
	}
	if !c.isEmpty() {
		if err := r.device.apply(c); err != nil {
			return 0, err
		}
	}
	if r.peers = peers; r.prober == nil {
		r.roundAt = now // a peer may be new
	}
	switch {
	case r.nextResetAt.After(now):
		return r.nextResetAt.Sub(now), nil
	case self.isBehindNAT():
		return natReconcileInterval, nil
	}
	return r.pollInterval, nil
}

// selfPeer returns this node as other nodes see it.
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

// syncNetwork configures the interface and the routes to the peers.
func (r *runner) syncNetwork(link netlink.Link, subnet cluster.Subnet, peers []peer) error {
	if r.routedRange != subnet.Range && r.routedRange != (cluster.AddressRange{}) { // the range changed, and the old routes could shadow other networks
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
	if len(r.paths) == 0 { // keep the previous agent's MTUs until they are rediscovered
		var err error
		if routed, err = r.routedMTUs(); err != nil {
			return err
		}
	}
	r.paths.syncPeers(peers, routed)
	if err := r.syncRouting(link, r.usableRange(subnet.Range), own, peers, r.paths); err != nil {
		return err
	}
	overlaps, err := r.overlappingRoutes(unix.RT_TABLE_MAIN, subnet)
	if err != nil {
		return err
	}
	if err := r.removeOldTable(); err != nil { // only now, or packets would use the default route in between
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

// openDevice connects to the WireGuard device, and starts the userspace process if needed.
func (r *runner) openDevice(ctx context.Context, link netlink.Link) (wgDevice, error) {
	if isKernelWireGuard(link) {
		return kernelDevice{r.config.Link}, nil
	}
	if err := os.MkdirAll(r.config.Dir, 0o700); err != nil {
		return nil, fmt.Errorf("start userspace WireGuard: %w", err)
	}
	p, err := r.ensureProcess(ctx)
	if err != nil {
		return nil, err // returning p would give a non-nil interface
	}
	return p, nil
}

// removeIfIdle removes the tunnel once it has been unused for Config.Linger.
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

// closeDevice disconnects from the device, which keeps running.
func (r *runner) closeDevice() {
	r.closeProber()
	if r.device != nil {
		r.device.close()
		r.device = nil
	}
}

// hasProcessExited reports whether the userspace process has exited.
func (r *runner) hasProcessExited() bool {
	select {
	case <-r.processExited():
		return true
	default:
		return false
	}
}

// processExited returns a channel that is closed when the userspace process exits. It returns nil
// if no such process is connected.
func (r *runner) processExited() <-chan struct{} {
	if p, ok := r.device.(*userspaceDevice); ok {
		return p.exited
	}
	return nil
}

// setError stores the last error, and logs when it appears, changes or clears.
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

// queryDevice reads the device's state, without starting a userspace process.
func (t *Tunnel) queryDevice(link netlink.Link) (deviceState, error) {
	if isKernelWireGuard(link) {
		return kernelDevice{t.config.Link}.read()
	}
	d, err := dialProcess(t.config.Dir)
	if err != nil {
		return deviceState{}, fmt.Errorf("query userspace WireGuard: %w", err)
	}
	defer d.close()
	return d.read()
}

// State returns the current state of the tunnel.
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
	have, err := t.queryDevice(link)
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
