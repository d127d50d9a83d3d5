// This file opens the node ports of aliases, except those that something else on this node has.

package allocnet

import (
	"context"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/cluster/cluster/agent/internal/netaliases"
	"github.com/cluster/cluster/agent/network"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/timeutil/wakeup"
)

// listenerScanInterval is the time between searches for host processes that listen on a node port. A port
// must be free in two searches before it is taken, so that such a process can restart.
const listenerScanInterval = 5 * time.Second

// listenerScan remembers the node ports on which host processes listen.
type listenerScan struct {
	at          time.Time
	ports       []cluster.TransportPort // those that were searched for
	now, before []cluster.TransportPort // those that the last two searches found
}

// update searches again if that is due, or if a port is new. If the search fails, new ports count as taken.
func (s *listenerScan) update(ports []cluster.TransportPort, now time.Time, search func([]cluster.TransportPort) ([]cluster.TransportPort, error)) error {
	fresh := slices.DeleteFunc(slices.Clone(ports), func(p cluster.TransportPort) bool { return slices.Contains(s.ports, p) })
	due := now.Sub(s.at) >= listenerScanInterval
	if s.ports = ports; len(fresh) == 0 && !due {
		return nil
	}
	if due {
		s.at, s.before = now, s.now
	} else {
		s.before = slices.Concat(s.before, s.now)
	}
	found, err := search(ports)
	if err != nil {
		found = slices.Concat(s.now, fresh)
	}
	s.now = found
	return err
}

func (s *listenerScan) isTaken(port cluster.TransportPort) bool {
	return slices.Contains(s.now, port) || slices.Contains(s.before, port)
}

// syncNodePortsLocked updates the node ports in the kernel, and the fault that lists the unavailable ones.
// The caller holds servicesMu.
func (m *Manager) syncNodePortsLocked(all []netaliases.NodePort) {
	if !m.hasNodePorts.Swap(len(all) > 0) && len(all) > 0 {
		wakeup.Send(m.nodePortsAdded)
	}
	refused := map[cluster.TransportPort]string{}
	var free []cluster.TransportPort
	for _, p := range all {
		if m.NftablesError() != nil {
			refused[p.TransportPort] = "needs nftables, which the kernel lacks"
		} else if user := m.portUser(p.TransportPort); user != "" {
			refused[p.TransportPort] = "is taken by " + user
		} else {
			free = append(free, p.TransportPort)
		}
	}
	if err := m.listeners.update(free, time.Now(), m.HostListeners); err != nil {
		m.log.Warn("cannot list the host's listening sockets; new node ports stay closed", "err", err)
	}
	var open []network.NodePort
	var problems []string
	for _, p := range all {
		if refused[p.TransportPort] == "" && m.listeners.isTaken(p.TransportPort) {
			refused[p.TransportPort] = "is taken by a host process"
		}
		if why := refused[p.TransportPort]; why != "" {
			problems = append(problems, describeNodePort(p.TransportPort, p.Owner, why))
			continue
		}
		if p.Rival != (netaliases.NodePortOwner{}) {
			problems = append(problems, describeNodePort(p.TransportPort, p.Rival, "is taken by an older job"))
		}
		open = append(open, kernelNodePort(p))
	}
	m.SetNodePorts(open)
	m.reportNodePorts(problems)
}

func describeNodePort(port cluster.TransportPort, owner netaliases.NodePortOwner, why string) string {
	return fmt.Sprintf("port %s of alias %q in namespace %q %s", port, owner.Alias, owner.Namespace, why)
}

func kernelNodePort(p netaliases.NodePort) network.NodePort {
	port := network.NodePort{TransportPort: p.TransportPort}
	for _, b := range p.Backends {
		port.Sticky = port.Sticky || b.Port.Sticky
		for _, address := range b.Addresses {
			port.Backends = append(port.Backends, network.NodePortBackend{AddrPort: netip.AddrPortFrom(address, b.Port.To), Restricted: b.Port.Restricted, From: b.Port.From})
		}
	}
	return port
}

// reportNodePorts logs new problems, and announces a change.
func (m *Manager) reportNodePorts(problems []string) {
	current := map[string]bool{}
	for _, text := range problems {
		if current[text] = true; !m.nodePortProblems[text] {
			m.log.Warn("this node does not accept a node port; free the port, or change node_ports in the job", "why", text)
		}
	}
	if maps.Equal(current, m.nodePortProblems) {
		return
	}
	m.nodePortProblems = current
	var faults []cluster.NodeFault
	if len(problems) > 0 {
		faults = []cluster.NodeFault{{Kind: cluster.FaultNodePort, Since: time.Now().Unix(), Text: strings.Join(problems, "; ")}}
	}
	m.faults.Store(&faults)
	m.announce()
}

// Faults returns the faults for the node's gossip record. m can be nil.
func (m *Manager) Faults() []cluster.NodeFault {
	if m == nil || m.faults.Load() == nil {
		return nil
	}
	return *m.faults.Load()
}

// YieldNodePorts closes the node ports that allocations on this node now have as their own ports.
func (m *Manager) YieldNodePorts() {
	if !m.hasNodePorts.Load() {
		return
	}
	m.servicesMu.Lock()
	defer m.servicesMu.Unlock()
	m.syncNodePortsLocked(m.nodePorts)
}

// recheckNodePorts notices when host processes open or close a node port, until ctx is done. It sleeps while
// there are no node ports.
func (m *Manager) recheckNodePorts(ctx context.Context) {
	for {
		var due <-chan time.Time
		if m.hasNodePorts.Load() {
			due = time.After(listenerScanInterval)
		}
		select {
		case <-due:
			m.YieldNodePorts()
		case <-m.nodePortsAdded:
		case <-ctx.Done():
			return
		}
	}
}

// needsOverlayForNodePorts reports whether some allocation has a node port, which this node must forward.
func (m *Manager) needsOverlayForNodePorts() bool {
	return len(m.directory.Catalog().NodePortEndpoints()) > 0
}
