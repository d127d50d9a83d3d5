package network

import (
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/cluster/cluster/internal/testhost"
)

// With read-only sysctls, as in a container, Join returns a remedy, leaves nothing behind, and
// succeeds once they are writable.
func TestReadOnlySysctlsFailCleanly(t *testing.T) {
	host := newTestHost(t)
	before := host.hostState()
	for _, dir := range []string{"/proc/sys/net", "/proc/sys/net/ipv4/conf/lan0"} { // all sysctls, then those of one host interface
		check(t, unix.Mount(dir, dir, "", unix.MS_BIND, "")) // in the tests' own mount namespace
		allow := sync.OnceFunc(func() { check(t, unix.Unmount(dir, unix.MNT_DETACH)) })
		t.Cleanup(allow)
		check(t, unix.Mount("", dir, "", unix.MS_BIND|unix.MS_REMOUNT|unix.MS_RDONLY, ""))
		refused, kept := Spec{Alloc: host.nextAllocID()}, Spec{Alloc: host.nextAllocID(), Ports: []Port{{Port: 8080, To: 80}}}
		fails := func(s Spec) {
			if _, err := host.Join(t.Context(), s); !errors.Is(err, unix.EROFS) || !strings.Contains(err.Error(), "the agent needs write access to /proc/sys/net") {
				t.Fatalf("with %s read-only: error = %v, want EROFS and a remedy", dir, err)
			}
		}
		tidied := func(s Spec) {
			check(t, host.Leave(t.Context(), s.Alloc))
			host.eventually("no interface is left", func() bool { done, _ := host.reconcile(); return done })
			host.waitForState(before)
		}
		fails(refused)
		tidied(refused)
		fails(kept)
		allow()
		made, err := host.Join(t.Context(), kept)
		check(t, err)
		host.serveName(made.Namespace, "web", 80)
		host.expect(host.client, node4, 8080, "web 192.0.2.2")
		tidied(kept)
	}
}

// TestManyShortConnections opens 5,000 connections on each path as fast as possible. None may fail.
func TestManyShortConnections(t *testing.T) {
	testhost.Slow(t)
	const callers, each = 10, 500
	host := newTestHost(t)
	t.Cleanup(func() { check(t, netlink.ConntrackTableFlush(netlink.ConntrackTable)) }) // later tests reuse the addresses
	host.run()
	service := netip.MustParseAddr("10.99.0.1")
	_, web := host.join(Port{Port: 8500, To: 80})
	_, caller := host.join()
	host.serveName(web.Namespace, "web", 80)
	host.SetServices([]ServiceVIP{{Address: service, Name: "web", Ports: []uint16{80}, Endpoints: []netip.AddrPort{addrPort(web.Addresses[0], 80)}}})
	call := func(to netip.AddrPort) error {
		c, err := net.DialTimeout("tcp", to.String(), time.Minute)
		if err != nil {
			return err
		}
		defer c.Close()
		_ = c.SetDeadline(time.Now().Add(time.Minute))
		text, err := io.ReadAll(c)
		if err == nil && !strings.HasPrefix(string(text), "web ") {
			return fmt.Errorf("it answers %q", text)
		}
		return err
	}
	for from, to := range map[string]netip.AddrPort{host.client: addrPort(node4, 8500), caller.Namespace: addrPort(service, 80), hostNamespace: addrPort(loopback4, 8500)} {
		host.eventually("an answer", func() bool { return host.tryQuery(from, "tcp", to.Addr(), to.Port()) != "" })
		start := time.Now()
		var all sync.WaitGroup
		for range callers {
			all.Go(func() {
				err := inNamespace(from, func() (err error) {
					for i := 0; i < each && err == nil; i++ {
						err = call(to)
					}
					return err
				})
				if err != nil {
					t.Errorf("connect to %s: %v", to, err)
				}
			})
		}
		all.Wait()
		t.Logf("%s: %.0f connections a second", to, callers*each/time.Since(start).Seconds())
	}
}
