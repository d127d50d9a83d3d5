package lan

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"strings"
)

// Router is a NAT router between a host and the LAN. It drops unsolicited inbound packets.
type Router struct {
	// Symmetric selects symmetric NAT, with a different source port per destination. Otherwise the
	// router preserves ports where it can.
	Symmetric bool
}

// The network behind each router. All routers use the same one, as in many homes.
var (
	natHostAddr   = netip.MustParsePrefix("192.168.1.2/24")
	natRouterAddr = netip.MustParsePrefix("192.168.1.1/24")
)

// PutBehindNAT puts the host behind its own router, which takes over its place on the LAN, its
// address and its conditions. No process may be running on the host yet.
func (m *Machine) PutBehindNAT(r Router) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.router != nil || !m.On() {
		return fmt.Errorf("put host %s behind NAT: it is off, or already behind NAT", m.Name)
	}
	m.router, m.outside = &r, m.addrs
	m.addrs = []netip.Prefix{natHostAddr}
	if err := m.addRouterLocked(); err != nil {
		return fmt.Errorf("put host %s behind NAT: %w", m.Name, err)
	}
	return nil
}

// routerPath returns where the router's namespace is mounted.
func (m *Machine) routerPath() string { return m.path + "-router" }

// addRouterLocked moves the host's interface to a new router, and connects the host to that.
func (m *Machine) addRouterLocked() error {
	err := createNamespace(m.routerPath(), func() error { return os.WriteFile("/proc/sys/net/ipv4/ip_forward", []byte("1"), 0o644) })
	if err != nil {
		return err
	}
	err = m.ip([]string{
		fmt.Sprintf("link set %s netns %s", device, m.routerPath()),
		fmt.Sprintf("link add %s type veth peer name inside netns %s", device, m.routerPath()),
		"link set " + device + " up",
		fmt.Sprintf("addr add %s dev %s", natHostAddr, device),
		fmt.Sprintf("route add default via %s", natRouterAddr.Addr()),
	})
	if err != nil {
		return err
	}
	kind := "masquerade"
	if m.router.Symmetric {
		kind = "masquerade fully-random"
	}
	router := &Machine{Name: m.Name, path: m.routerPath(), addrs: m.outside}
	err = router.assignAddressesLocked("link set lo up", "link set "+device+" up", "link set inside up", fmt.Sprintf("addr add %s dev inside", natRouterAddr))
	if err != nil {
		return err
	}
	rules := router.Command(context.Background(), "nft", "-f", "-")
	rules.Stdin = strings.NewReader(`table ip router {
	chain leave { type nat hook postrouting priority 100; oifname "` + device + `" ` + kind + `; }
	chain own { type filter hook input priority 0; iifname "` + device + `" ct state new drop; }
	chain through { type filter hook forward priority 0; iifname "` + device + `" ct state new drop; }
}
`)
	if out, err := rules.CombinedOutput(); err != nil {
		return fmt.Errorf("set up the router's rules: %w: %s", err, out)
	}
	return nil
}

// discardLocked removes the host's namespaces and kills their processes.
func (m *Machine) discardLocked() error {
	err := removeNamespace(m.path)
	if m.router != nil {
		err = errors.Join(err, removeNamespace(m.routerPath()))
	}
	return err
}
