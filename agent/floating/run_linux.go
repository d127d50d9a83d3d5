// This file runs the failover loop and configures the virtual IP on its interface.

package floating

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"sync/atomic"
	"time"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/cluster/cluster/agent/internal/neighbor"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/timeutil"
)

const (
	// leaseSeconds is the address's lifetime on the interface, and renewInterval is how often it is
	// renewed.
	leaseSeconds, renewInterval = 6, 2 * time.Second
	// holderProbeTicks is the number of ticks between a holder's probes for a second holder.
	holderProbeTicks = 4
	// foreignHolderTicks is how many consecutive ticks an unknown holder must be seen before it is
	// reported. It could be a new node that gossip has not announced yet.
	foreignHolderTicks = 20
	// retryDelay is the pause after an interface error.
	retryDelay = 2 * time.Second
)

// Address manages one virtual IP on this node. State can be called at any time.
type Address struct {
	config Config
	state  atomic.Pointer[State]
}

// New returns an Address that does nothing until Run is called.
func New(c Config) (*Address, error) {
	if !c.Address.IsValid() || c.Address.Addr().IsUnspecified() || c.Address.Addr().IsLoopback() || c.Address.Addr().IsMulticast() {
		return nil, cluster.Errorf(cluster.CodeInvalid, "configure virtual IP %s: expected an address of the local network in CIDR notation, such as 192.168.1.250/24", c.Address)
	}
	a := &Address{config: c}
	a.state.Store(&State{Address: c.Address, Interface: c.Interface, Since: time.Now()})
	return a, nil
}

// State returns the current status of the address.
func (a *Address) State() State { return *a.state.Load() }

// Run acquires, renews and releases the address until ctx is done. The interface then keeps it for
// a few seconds, so that a restarted agent can continue. An error means that the address can never
// be used as a virtual IP on this host.
func (a *Address) Run(ctx context.Context) error {
	for {
		err := a.runElection(ctx)
		if ctx.Err() != nil {
			return nil
		}
		if cluster.CodeOf(err) == cluster.CodeRejected {
			a.updateState(func(s *State) { s.Problem = err.Error() })
			return err
		}
		if before := a.State().Problem; before != err.Error() {
			a.config.Log.Warn("cannot manage the virtual IP", "name", a.config.Address, "err", err)
		}
		a.updateState(func(s *State) { s.Holds, s.Holder, s.Problem = false, "", err.Error() })
		if !timeutil.Sleep(ctx, retryDelay) {
			return nil
		}
	}
}

// updateState modifies the value that State returns.
func (a *Address) updateState(edit func(*State)) {
	next := a.State()
	held := next.Holds
	edit(&next)
	if next.Holds != held {
		next.Since = time.Now()
	}
	a.state.Store(&next)
}

// runElection manages the address on its interface until an error occurs or ctx is done.
func (a *Address) runElection(ctx context.Context) error {
	link, err := a.findLink()
	if err != nil {
		return err
	}
	vip := &vipLink{address: a.config.Address, link: link}
	copy(vip.ownMAC[:], link.Attrs().HardwareAddr)
	e := election{}
	present, leased, err := vip.findAddress()
	switch {
	case err != nil:
		return err
	case present && !leased:
		return cluster.Errorf(cluster.CodeRejected, "configure virtual IP %s: it is this host's own address on %s: choose an unused address", a.config.Address, link.Attrs().Name)
	case present:
		e = resumedElection()
	}
	if err := vip.open(); err != nil {
		return err
	}
	defer vip.close()
	a.updateState(func(s *State) {
		s.Interface, s.Hardware, s.Problem, s.Holds = link.Attrs().Name, vip.ownMAC.String(), "", e.holds
	})
	ticker := time.NewTicker(tickInterval)
	defer ticker.Stop()
	var renewed time.Time
	var holder macAddr
	foreignTicks := 0 // consecutive
	for ticks := 0; ; ticks++ {
		to := holder
		if e.silent > 1 {
			to = macAddr{}
		}
		if !e.holds || e.probation > 0 || ticks%holderProbeTicks == 0 {
			if err := vip.send(neighbor.ProbeFrame(vip.address.Addr(), vip.ownMAC, to)); err != nil {
				return err
			}
		}
		select {
		case <-ticker.C:
		case <-ctx.Done():
			return nil
		}
		other, err := vip.readClaims()
		if err != nil {
			return err
		}
		now := sinceBoot()
		held := e.holds
		action := e.next(observation{now: now, ready: a.config.Ready == nil || a.config.Ready(), rank: a.config.rank(), ownMAC: vip.ownMAC, otherMAC: other,
			drained: a.config.isDrained(), otherDrained: a.config.isDrainedPeer(other)})
		if other != (macAddr{}) || e.holds {
			holder = other
		}
		if err := a.applyAction(vip, action, other); err != nil {
			return err
		}
		if e.holds && e.probation == 0 && now.Sub(renewed) >= renewInterval || action == actionAcquire { // do not renew on probation: another node may hold it
			if err := vip.renewAddress(); err != nil {
				return err
			}
			renewed = now
		}
		if action == actionAcquire || action == actionAnnounce {
			if err := vip.send(neighbor.AnnounceFrame(vip.address.Addr(), vip.ownMAC)); err != nil {
				return err
			}
		}
		if foreignTicks++; holder == (macAddr{}) || !a.config.isAlone() {
			foreignTicks = 0
		}
		problem := ""
		if foreignTicks >= foreignHolderTicks {
			problem = fmt.Sprintf("%s is in use by %s, which is not a node of this cluster: choose another address, or release it there", a.config.Address.Addr(), holder)
		}
		if s := a.State(); held != e.holds || s.Holder != holder.String() || s.Problem != problem {
			if problem != "" && s.Problem == "" {
				a.config.Log.Warn("the virtual IP is in use by another device", "name", a.config.Address, "peer", holder)
			}
			a.updateState(func(s *State) { s.Holds, s.Holder, s.Problem = e.holds, holder.String(), problem })
		}
	}
}

func (a *Address) applyAction(vip *vipLink, action vipAction, other macAddr) error {
	switch action {
	case actionAcquire:
		a.config.Log.Info("acquiring the virtual IP", "name", a.config.Address)
	case actionRelease:
		a.config.Log.Info("releasing the virtual IP", "name", a.config.Address, "peer", other)
		return vip.removeAddress()
	}
	return nil
}

// findLink returns the configured interface, or else the one with an address in the same network.
func (a *Address) findLink() (netlink.Link, error) {
	if a.config.Interface != "" {
		link, err := netlink.LinkByName(a.config.Interface)
		if err != nil {
			return nil, fmt.Errorf("find interface %q: %w", a.config.Interface, err)
		}
		return link, nil
	}
	all, err := netlink.LinkList()
	if err != nil {
		return nil, fmt.Errorf("list interfaces: %w", err)
	}
	for _, link := range all {
		addresses, err := netlink.AddrList(link, netlink.FAMILY_ALL)
		if err != nil || len(link.Attrs().HardwareAddr) != len(macAddr{}) {
			continue
		}
		for _, one := range addresses {
			if ip, ok := netip.AddrFromSlice(one.IP); ok && a.config.Address.Masked().Contains(ip.Unmap()) {
				return link, nil
			}
		}
	}
	return nil, fmt.Errorf("find interface for %s: no interface has an address in that network: set ingress.interface", a.config.Address)
}

// sinceBoot returns a time from a clock that keeps running during suspend.
func sinceBoot() time.Time {
	var t unix.Timespec
	if err := unix.ClockGettime(unix.CLOCK_BOOTTIME, &t); err != nil {
		return time.Now()
	}
	return time.Unix(t.Unix())
}

// vipLink is the interface and packet socket for a virtual IP.
type vipLink struct {
	address netip.Prefix
	link    netlink.Link
	ownMAC  macAddr
	socket  int
	frame   [256]byte
}

func (v *vipLink) open() error {
	kind := uint16(neighbor.EtherARP)
	if v.address.Addr().Is6() {
		kind = neighbor.EtherIPv6
	}
	network := kind<<8 | kind>>8
	socket, err := unix.Socket(unix.AF_PACKET, unix.SOCK_RAW|unix.SOCK_CLOEXEC|unix.SOCK_NONBLOCK, 0)
	if err != nil {
		return fmt.Errorf("listen for neighbor announcements: %w", err)
	}
	v.socket = socket
	if kind == neighbor.EtherIPv6 { // filter, or the socket would receive all IPv6 traffic
		const load, jump, ret = unix.BPF_LD | unix.BPF_B | unix.BPF_ABS, unix.BPF_JMP | unix.BPF_JEQ | unix.BPF_K, unix.BPF_RET | unix.BPF_K
		filter := []unix.SockFilter{
			{Code: load, K: neighbor.EtherHeaderLen + 6}, {Code: jump, Jf: 4, K: neighbor.ICMPv6},
			{Code: load, K: neighbor.EtherHeaderLen + neighbor.IPv6HeaderLen}, {Code: jump, Jt: 1, K: neighbor.Advertisement}, {Code: jump, Jf: 1, K: neighbor.Solicitation},
			{Code: ret, K: 256}, {Code: ret},
		}
		if err := unix.SetsockoptSockFprog(socket, unix.SOL_SOCKET, unix.SO_ATTACH_FILTER, &unix.SockFprog{Len: uint16(len(filter)), Filter: &filter[0]}); err != nil {
			return errors.Join(fmt.Errorf("listen for neighbor announcements: %w", err), unix.Close(socket))
		}
	}
	if err := unix.Bind(socket, &unix.SockaddrLinklayer{Protocol: network, Ifindex: v.link.Attrs().Index}); err != nil {
		return errors.Join(fmt.Errorf("listen for neighbor announcements on %s: %w", v.link.Attrs().Name, err), unix.Close(socket))
	}
	return nil
}

func (v *vipLink) close() { unix.Close(v.socket) }

func (v *vipLink) send(frame []byte) error {
	to := &unix.SockaddrLinklayer{Ifindex: v.link.Attrs().Index, Halen: 6}
	copy(to.Addr[:], frame[:6])
	if err := unix.Sendto(v.socket, frame, 0, to); err != nil && !errors.Is(err, unix.EAGAIN) && !errors.Is(err, unix.ENOBUFS) {
		return fmt.Errorf("probe neighbors on %s: %w", v.link.Attrs().Name, err)
	}
	return nil
}

// readClaims returns the lowest other MAC address that claimed the address since the last call.
func (v *vipLink) readClaims() (other macAddr, err error) {
	for {
		n, _, err := unix.Recvfrom(v.socket, v.frame[:], 0)
		switch {
		case errors.Is(err, unix.EAGAIN):
			return other, nil
		case errors.Is(err, unix.EINTR):
			continue
		case err != nil:
			return other, fmt.Errorf("listen for neighbor announcements on %s: %w", v.link.Attrs().Name, err)
		}
		from := macAddr(neighbor.ParseClaim(v.frame[:n], v.address.Addr()))
		if from != (macAddr{}) && from != v.ownMAC && (other == (macAddr{}) || from.compare(other) < 0) {
			other = from
		}
	}
}

// findAddress reports whether the interface has the address, and whether an agent leased it. An
// address that was not leased belongs to the host and must not move.
func (v *vipLink) findAddress() (present, leased bool, err error) {
	all, err := netlink.AddrList(v.link, netlink.FAMILY_ALL)
	if err != nil {
		return false, false, fmt.Errorf("list addresses of %s: %w", v.link.Attrs().Name, err)
	}
	for _, one := range all {
		if ip, ok := netip.AddrFromSlice(one.IP); ok && ip.Unmap() == v.address.Addr() {
			return true, one.PreferedLft == 0 && uint32(one.ValidLft) <= leaseSeconds, nil
		}
	}
	return false, false, nil
}

func (v *vipLink) netlinkAddr() *netlink.Addr {
	ip := v.address.Addr()
	return &netlink.Addr{IPNet: &net.IPNet{IP: ip.AsSlice(), Mask: net.CIDRMask(v.address.Bits(), ip.BitLen())}}
}

// renewAddress adds the address or extends its lifetime. It is marked deprecated, so outbound
// traffic keeps the host's own source address.
func (v *vipLink) renewAddress() error {
	entry := v.netlinkAddr()
	entry.ValidLft, entry.PreferedLft = leaseSeconds, 0
	entry.Flags = unix.IFA_F_NODAD | unix.IFA_F_NOPREFIXROUTE
	if err := netlink.AddrReplace(v.link, entry); err != nil {
		return fmt.Errorf("configure %s with address %s: %w", v.link.Attrs().Name, v.address, err)
	}
	return nil
}

// removeAddress removes the address from the interface if it is present.
func (v *vipLink) removeAddress() error {
	if err := netlink.AddrDel(v.link, v.netlinkAddr()); err != nil && !errors.Is(err, unix.EADDRNOTAVAIL) {
		return fmt.Errorf("remove address %s from %s: %w", v.address, v.link.Attrs().Name, err)
	}
	return nil
}
