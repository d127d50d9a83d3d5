package lan

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"
)

// device is the name of every host's interface.
const device = "eth0"

// Machine is a simulated host: a network namespace with one interface on the LAN, and the processes
// in it. It shares everything else with the real host. It is safe for concurrent use.
type Machine struct {
	// Name is the name that the host was created with.
	Name string

	lan    *LAN
	number int
	mac    [6]byte
	path   string // mount point of the namespace
	meter  meter
	tap    atomic.Pointer[os.File] // nil while the host is off

	mu     sync.Mutex // serializes changes
	addrs  []netip.Prefix
	served chan struct{} // closed when the switch stops reading the current tap

	router  *Router        // nil unless the host is behind NAT
	outside []netip.Prefix // the router's addresses on the LAN
}

// Machine creates a host and powers it on. The name must be unique and valid as a file name.
func (l *LAN) Machine(name string) (*Machine, error) {
	number, own, err := l.allocateAddresses()
	if err != nil {
		return nil, fmt.Errorf("create machine %s: %w", name, err)
	}
	m := &Machine{Name: name, lan: l, number: number, mac: macAddress(number), path: filepath.Join(l.dir, name), addrs: own}
	if err := m.Boot(); err != nil {
		return nil, err
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	all := append(slices.Clone(l.all()), m)
	l.machines.Store(&all)
	return m, nil
}

// Boot powers a host on after Kill, without any processes. It does nothing if the host is on.
func (m *Machine) Boot() error {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.On() {
		return nil
	}
	var tap *os.File
	err := createNamespace(m.path, func() (err error) {
		quiet := "/proc/sys/net/ipv6/conf/default/accept_dad" // make addresses usable at once
		_ = os.WriteFile(quiet, []byte("0"), 0o644)           // the kernel may lack IPv6
		tap, err = openTAP()
		return err
	})
	if err == nil {
		err = m.configureLocked()
	}
	if err == nil && m.router != nil {
		err = m.addRouterLocked()
	}
	if err != nil {
		if tap != nil {
			err = errors.Join(err, tap.Close(), m.discardLocked())
		}
		return fmt.Errorf("turn on machine %s: %w", m.Name, err)
	}
	m.tap.Store(tap)
	served := make(chan struct{})
	m.served = served
	m.lan.running.Go(func() {
		defer close(served)
		m.lan.serve(m, tap)
	})
	return nil
}

// configureLocked brings the interfaces up.
func (m *Machine) configureLocked() error {
	return m.assignAddressesLocked(
		"link set lo up",
		fmt.Sprintf("link set %s address %s mtu %d txqueuelen %d", device, net.HardwareAddr(m.mac[:]), mtu, txQueueLength),
		"link set "+device+" up",
	)
}

// assignAddressesLocked runs the given ip commands, assigns the addresses, and waits until they
// receive packets. The default routes lead to no gateway.
func (m *Machine) assignAddressesLocked(lines ...string) error {
	for _, own := range m.addrs {
		duplicates := ""
		if own.Addr().Is6() {
			duplicates = " nodad"
		}
		lines = append(lines, fmt.Sprintf("addr add %s dev %s%s", own, device, duplicates))
	}
	for _, family := range []string{"0.0.0.0/0", "::/0"} {
		is4 := family == "0.0.0.0/0"
		if slices.ContainsFunc(m.addrs, func(p netip.Prefix) bool { return p.Addr().Is4() == is4 }) {
			lines = append(lines, fmt.Sprintf("route replace %s dev %s", family, device))
		}
	}
	if err := m.ip(lines); err != nil {
		return err
	}
	return m.Do(func() error { return awaitLocalRoutes(m.addrs) })
}

// awaitLocalRoutes waits for the local route of each IPv6 address, in the calling thread's
// namespace. The kernel adds it asynchronously, even without duplicate address detection, and drops
// packets for the address until then.
func awaitLocalRoutes(addrs []netip.Prefix) error {
	pending := slices.DeleteFunc(slices.Clone(addrs), func(own netip.Prefix) bool { return own.Addr().Is4() })
	for deadline := time.Now().Add(time.Minute); len(pending) > 0; {
		routes, err := os.ReadFile("/proc/thread-self/net/ipv6_route")
		if err != nil {
			return err
		}
		pending = slices.DeleteFunc(pending, func(own netip.Prefix) bool {
			return bytes.Contains(routes, fmt.Appendf(nil, "%x 80 ", own.Addr().As16()))
		})
		if len(pending) > 0 {
			if time.Now().After(deadline) {
				return fmt.Errorf("addresses %v have no local route", pending)
			}
			<-time.After(time.Millisecond)
		}
	}
	return nil
}

func (m *Machine) ip(lines []string) error {
	cmd := m.Command(context.Background(), "ip", "-batch", "-")
	cmd.Stdin = strings.NewReader(strings.Join(lines, "\n") + "\n")
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("set up interfaces: %w: %s", err, out)
	}
	return nil
}

// On reports whether the host is on.
func (m *Machine) On() bool { return m.tap.Load() != nil }

// Addresses returns the host's addresses, in the order of the LAN's networks.
func (m *Machine) Addresses() []netip.Addr {
	m.mu.Lock()
	defer m.mu.Unlock()
	var all []netip.Addr
	for _, own := range m.addrs {
		all = append(all, own.Addr())
	}
	return all
}

// Address returns the host's first address.
func (m *Machine) Address() netip.Addr { return m.Addresses()[0] }

// Readdress gives the host unused addresses. If it is off, it gets them when it boots.
func (m *Machine) Readdress() error {
	_, own, err := m.lan.allocateAddresses()
	if err != nil {
		return err
	}
	return m.Move(own...)
}

// Inherit gives the host the addresses of another, which gets unused ones.
func (m *Machine) Inherit(other *Machine) error {
	other.mu.Lock()
	own := other.addrs
	other.mu.Unlock()
	if err := other.Readdress(); err != nil {
		return err
	}
	return m.Move(own...)
}

// Move replaces the host's addresses, possibly with another host's. Connections on the old
// addresses hang.
func (m *Machine) Move(addresses ...netip.Prefix) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.addrs = addresses
	if !m.On() {
		return nil
	}
	return m.assignAddressesLocked("addr flush dev " + device + " scope global")
}

// Command returns a command that runs on the host as root. Its PID is that of the program itself.
func (m *Machine) Command(ctx context.Context, program string, args ...string) *exec.Cmd {
	return exec.CommandContext(ctx, "nsenter", append([]string{"--net=" + m.path, "--", program}, args...)...)
}

// Do runs f on a thread in the host's namespace. Sockets that f creates stay in that namespace.
// Goroutines that f starts are not in it.
func (m *Machine) Do(f func() error) error { return inNamespace(m.path, f) }

// DialContext connects from the host to an IP address and port. It does not resolve names.
func (m *Machine) DialContext(ctx context.Context, network, address string) (conn net.Conn, err error) {
	if _, err := netip.ParseAddrPort(address); err != nil {
		return nil, fmt.Errorf("dial from machine %s: %w", m.Name, err)
	}
	dialer := net.Dialer{FallbackDelay: -1} // so that the socket is created on this thread
	err = m.Do(func() error {
		conn, err = dialer.DialContext(ctx, network, address)
		return err
	})
	return conn, err
}

// Listen listens on the host.
func (m *Machine) Listen(ctx context.Context, network, address string) (listener net.Listener, err error) {
	err = m.Do(func() error {
		listener, err = (&net.ListenConfig{}).Listen(ctx, network, address)
		return err
	})
	return listener, err
}

// ListenPacket listens for datagrams on the host.
func (m *Machine) ListenPacket(ctx context.Context, network, address string) (conn net.PacketConn, err error) {
	err = m.Do(func() error {
		conn, err = (&net.ListenConfig{}).ListenPacket(ctx, network, address)
		return err
	})
	return conn, err
}

// Processes returns the IDs of the host's processes and their descendants.
func (m *Machine) Processes() []int {
	if inode, mounted := namespaceOn(m.path); mounted {
		return namespacePIDs(inode)
	}
	return nil
}

// Kill simulates a power loss. The host sends no more packets, not even a FIN, its processes are
// killed, and its connection state is lost. Files remain.
func (m *Machine) Kill() error {
	m.mu.Lock()
	defer m.mu.Unlock()
	tap := m.tap.Swap(nil)
	if tap == nil {
		return nil
	}
	err := tap.Close()
	<-m.served
	if err := errors.Join(err, m.discardLocked()); err != nil {
		return fmt.Errorf("turn off machine %s: %w", m.Name, err)
	}
	return nil
}

// Suspend stops the host's processes and traffic, like pausing a virtual machine. It returns when
// all processes have stopped. CLOCK_BOOTTIME keeps running, as on a suspended host.
func (m *Machine) Suspend() error {
	m.CutOff()
	for deadline := time.Now().Add(killTimeout); ; {
		moving := slices.DeleteFunc(m.Processes(), func(pid int) bool {
			fields := stat(pid)
			return len(fields) == 0 || fields[0] == "T"
		})
		if len(moving) == 0 {
			return nil
		}
		if time.Now().After(deadline) {
			return fmt.Errorf("suspend machine %s: processes %v are still running", m.Name, moving)
		}
		for _, pid := range moving {
			_ = syscall.Kill(pid, syscall.SIGSTOP)
		}
		<-time.After(time.Millisecond)
	}
}

// Resume reconnects a suspended host and continues its processes.
func (m *Machine) Resume() {
	m.Heal()
	for _, pid := range m.Processes() {
		_ = syscall.Kill(pid, syscall.SIGCONT)
	}
}

// Traffic returns the host's traffic counters since its creation.
func (m *Machine) Traffic() Traffic { return m.meter.read() }

// Out changes the condition of the host's outbound traffic.
func (m *Machine) Out(change func(*Condition)) {
	m.lan.change(func(all *conditions) {
		c := all.out[m]
		change(&c)
		all.out[m] = c
	})
}

// In changes the condition of the host's inbound traffic.
func (m *Machine) In(change func(*Condition)) {
	m.lan.change(func(all *conditions) {
		c := all.in[m]
		change(&c)
		all.in[m] = c
	})
}

// CutOff drops all of the host's traffic, while its link stays up.
func (m *Machine) CutOff() {
	m.lan.change(func(all *conditions) {
		for _, side := range []map[*Machine]Condition{all.out, all.in} {
			c := side[m]
			c.Cut = true
			side[m] = c
		}
	})
}

// SetLoss drops this fraction of the packets to and from the host.
func (m *Machine) SetLoss(part float64) {
	set := func(c *Condition) { c.Loss = part }
	m.Out(set)
	m.In(set)
}

// Delay delays every packet to and from the host.
func (m *Machine) Delay(d time.Duration) {
	set := func(c *Condition) { c.Delay = d }
	m.Out(set)
	m.In(set)
}

// LimitMTU silently drops larger UDP packets to and from the host, like a path whose routers only
// clamp the TCP MSS.
func (m *Machine) LimitMTU(largest int) {
	set := func(c *Condition) { c.Largest = largest }
	m.Out(set)
	m.In(set)
}

// Block adds TCP and UDP ports to the host's blocked ports.
func (m *Machine) Block(ports ...uint16) {
	m.In(func(c *Condition) { c.Blocked = slices.Concat(c.Blocked, ports) })
}

// BlockPackets adds UDP ports to the host's blocked ports.
func (m *Machine) BlockPackets(ports ...uint16) {
	m.In(func(c *Condition) { c.Packets = slices.Concat(c.Packets, ports) })
}

// Heal removes the host's own conditions. Those from LAN.Set remain.
func (m *Machine) Heal() {
	m.lan.change(func(all *conditions) { delete(all.out, m); delete(all.in, m) })
}
