package network

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/cluster/cluster/cluster"
)

// instanceOf returns an instance that offers a service on port 80 of both its addresses.
func instanceOf(service string, made Network, more ...netip.AddrPort) cluster.ServiceInstance {
	o := cluster.ServiceOffer{ServiceName: cluster.ServiceName{Namespace: cluster.DefaultNamespace, Service: service}, At: more}
	for _, a := range made.Addresses {
		o.At = append(o.At, addrPort(a, 80))
	}
	return cluster.ServiceInstance{Addresses: made.Addresses, Offers: []cluster.ServiceOffer{o}}
}

// policyRule returns a rule for services in the default namespace.
func policyRule(action, source, destination string) cluster.ServiceRule {
	r := cluster.ServiceRule{Namespace: cluster.DefaultNamespace, SourceNamespace: cluster.DefaultNamespace, Source: source, Destination: destination, Action: action}
	if source == cluster.AnyService {
		r.SourceNamespace = ""
	}
	return r
}

// call connects from the namespace and returns nil if the peer responds. A UDP peer that is silent
// for udpTimeout counts as refusing.
func (h *testHost) call(namespace string, protocol string, to netip.AddrPort, udpTimeout time.Duration) error {
	h.Helper()
	return InNamespace(namespace, func() error {
		c, err := net.DialTimeout(protocol, to.String(), waitTimeout)
		if err != nil {
			return err
		}
		defer c.Close()
		if protocol == "udp" && responseWithin(c, udpTimeout) == "" { // ICMP port unreachable is rate-limited
			return unix.ECONNREFUSED
		}
		return nil
	})
}

func (h *testHost) refuses(namespace string, protocol string, to netip.AddrPort, udpTimeout time.Duration) bool {
	h.Helper()
	start, err := time.Now(), h.call(namespace, protocol, to, udpTimeout)
	if err != nil && !errors.Is(err, unix.ECONNREFUSED) {
		h.Errorf("%s %s: %v after %s, want a refusal at once", protocol, to, err, time.Since(start))
	}
	return err != nil
}

func TestPolicyRejectsDeniedConnections(t *testing.T) {
	host := newTestHost(t)
	host.run()
	_, web := host.join()
	_, job := host.join()
	_, api := host.join(Port{Port: 20000, To: 80})
	service := netip.MustParseAddr("10.99.0.1")
	host.serveName(api.Namespace, "api", 80)
	host.serveName(api.Namespace, "debug", 81)
	host.serveName(hostNamespace, "host", 5432)
	host.SetServices([]ServiceVIP{{Address: service, Name: "api", Ports: []uint16{80}, Endpoints: []netip.AddrPort{addrPort(api.Addresses[0], 80)}}})
	instances := []cluster.ServiceInstance{instanceOf("web", web), instanceOf("job", job), instanceOf("api", api, addrPort(node4, 20000)),
		{Offers: []cluster.ServiceOffer{{ServiceName: cluster.ServiceName{Namespace: cluster.DefaultNamespace, Service: "db"}, At: []netip.AddrPort{addrPort(node4, 5432)}}}}}
	slots := map[string]netip.AddrPort{"service": addrPort(service, 80), "instance": addrPort(api.Addresses[0], 80), "instance by IPv6": addrPort(api.Addresses[1], 80),
		"published port": addrPort(node4, 20000), "another port": addrPort(api.Addresses[0], 81), "host process": addrPort(node4, 5432)}
	look := func(rules []cluster.ServiceRule, refused map[string]string) {
		t.Helper()
		all := cluster.ServiceRules{Rules: rules}
		host.SetPolicy(all.Compile(instances, nil))
		for name, caller := range map[string]Network{"web": web, "job": job} {
			for what, to := range slots {
				for _, protocol := range []string{"tcp", "udp"} {
					if protocol == "udp" && to.Port() == 5432 { // it replies from a different address
						continue
					}
					want, udpTimeout := strings.Contains(refused[name], what+","), waitTimeout
					if want {
						udpTimeout = pollTimeout
					}
					if got := host.refuses(caller.Namespace, protocol, to, udpTimeout); got != want {
						t.Errorf("rules %v: %s to %s over %s: refused = %t, want %t", rules, name, what, protocol, got, want)
					}
				}
			}
		}
	}
	without := host.dumpRules()
	const all = "service,instance,instance by IPv6,published port,another port,"
	look([]cluster.ServiceRule{policyRule("deny", "web", "api")}, map[string]string{"web": all})
	look([]cluster.ServiceRule{policyRule("deny", "*", "api"), policyRule("allow", "job", "api")}, map[string]string{"web": all})
	look([]cluster.ServiceRule{policyRule("deny", "*", "*"), policyRule("allow", "job", "*"), policyRule("deny", "job", "db")}, map[string]string{"web": all + "host process,", "job": "host process,"})
	host.expect(host.client, node4, 20000, "api "+client4.String()) // the LAN is allowed
	if got := host.query(hostNamespace, "tcp", api.Addresses[0], 80); !strings.HasPrefix(got, "api") {
		t.Errorf("the host got %q, want a response from api", got)
	}
	host.flushRules()
	host.eventually("the rules are restored", func() bool { // this can reset a connection that just started
		return errors.Is(host.call(web.Namespace, "tcp", slots["instance"], pollTimeout), unix.ECONNREFUSED)
	})
	host.SetPolicy(nil)
	host.eventually("the rules are removed", func() bool { return host.dumpRules() == without })
	look(nil, nil)
}

// A newly denied caller loses its open connections, and the server sees the reset.
func TestPolicyAppliesToLocalDockerContainer(t *testing.T) {
	host := newTestHost(t)
	container, bridge, inside := host.addDockerContainer()
	host.command("nsenter", "--net="+container, "ip", "route", "add", "default", "via", bridge.Addr().String())
	_, web := host.join(Port{Port: 20000, To: 80})
	host.serveName(web.Namespace, "web", 80)
	host.expect(container, web.Addresses[0], 80, "web "+inside.Addr().String())
	rules := cluster.ServiceRules{Rules: []cluster.ServiceRule{policyRule("deny", "*", "web")}}
	host.SetPolicy(rules.Compile([]cluster.ServiceInstance{instanceOf("web", web)}, nil))
	if !host.refuses(container, "tcp", addrPort(web.Addresses[0], 80), pollTimeout) {
		t.Error("the container reaches the allocation's address")
	}
	host.expect(container, node4, 20000, "web "+inside.Addr().String()) // like any client of a published port
}

func TestPolicyResetsOpenConnections(t *testing.T) {
	host := newTestHost(t)
	host.run()
	_, web := host.join()
	_, api := host.join()
	var listener net.Listener
	check(t, InNamespace(api.Namespace, func() (err error) { listener, err = net.Listen("tcp", ":80"); return err }))
	defer listener.Close()
	caller := host.mustDial(web.Namespace, "tcp", api.Addresses[0], 80)
	defer caller.Close()
	called, err := listener.Accept()
	check(t, err)
	defer called.Close()
	rules := cluster.ServiceRules{Rules: []cluster.ServiceRule{policyRule("deny", "web", "api")}}
	host.SetPolicy(rules.Compile([]cluster.ServiceInstance{instanceOf("web", web), instanceOf("api", api)}, nil))
	for _, c := range []net.Conn{caller, called} {
		_ = c.SetDeadline(time.Now().Add(waitTimeout))
		_, _ = c.Write([]byte("still there?"))
		if _, err := c.Read(make([]byte, 1)); !errors.Is(err, unix.ECONNRESET) {
			t.Errorf("read error = %v, want ECONNRESET", err)
		}
	}
}

// BenchmarkGuard measures a change of 10 among 10,000 instances under a default-deny policy with
// 1,000 services, each allowed to call one other.
func BenchmarkGuard(b *testing.B) {
	host := newTestHost(b)
	host.run()
	host.join()
	rules := cluster.ServiceRules{Rules: []cluster.ServiceRule{policyRule("deny", "*", "*")}}
	instances := func(moved int) (all []cluster.ServiceInstance) {
		for i := range 10000 {
			a := netip.AddrFrom4([4]byte{10, 65, byte(i >> 8), byte(i)})
			if i < 10 {
				a = netip.AddrFrom4([4]byte{10, 66, byte(moved), byte(i)})
			}
			all = append(all, instanceOf(fmt.Sprint("s", i%1000), Network{Addresses: []netip.Addr{a}}))
		}
		return all
	}
	for i := range 1000 {
		rules.Rules = append(rules.Rules, policyRule("allow", fmt.Sprint("s", i), fmt.Sprint("s", (i+1)%1000)))
	}
	host.SetPolicy(rules.Compile(instances(0), nil))
	for i := 0; b.Loop(); i++ {
		host.SetPolicy(rules.Compile(instances(i%2), nil))
	}
}
