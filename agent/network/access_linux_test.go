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

// instanceOf offers a service at port 80 of both addresses.
func instanceOf(service string, made Made, more ...netip.AddrPort) cluster.ServiceInstance {
	o := cluster.ServiceOffer{ServiceName: cluster.ServiceName{Namespace: cluster.DefaultNamespace, Service: service}, At: more}
	for _, a := range made.Addresses {
		o.At = append(o.At, at(a, 80))
	}
	return cluster.ServiceInstance{Addresses: made.Addresses, Offers: []cluster.ServiceOffer{o}}
}

// rule is one about services of the default namespace.
func rule(action, source, destination string) cluster.ServiceRule {
	r := cluster.ServiceRule{Namespace: cluster.DefaultNamespace, SourceNamespace: cluster.DefaultNamespace, Source: source, Destination: destination, Action: action}
	if source == cluster.AnyService {
		r.SourceNamespace = ""
	}
	return r
}

// call connects from the namespace and returns nil if the peer responds. A UDP peer that is silent
// for udpTimeout counts as refusing.
func (w *world) call(namespace string, protocol string, to netip.AddrPort, udpTimeout time.Duration) error {
	w.Helper()
	return Inside(namespace, func() error {
		c, err := net.DialTimeout(protocol, to.String(), waitTimeout)
		if err != nil {
			return err
		}
		defer c.Close()
		if protocol == "udp" && responseWithin(c, udpTimeout) == "" { // the kernel says only now and then that nobody is there
			return unix.ECONNREFUSED
		}
		return nil
	})
}

func (w *world) refuses(namespace string, protocol string, to netip.AddrPort, udpTimeout time.Duration) bool {
	w.Helper()
	began, err := time.Now(), w.call(namespace, protocol, to, udpTimeout)
	if err != nil && !errors.Is(err, unix.ECONNREFUSED) {
		w.Errorf("%s %s: %v after %s, want a refusal at once", protocol, to, err, time.Since(began))
	}
	return err != nil
}

func TestCallsAreRefused(t *testing.T) {
	w := newWorld(t)
	w.run()
	_, web := w.join()
	_, job := w.join()
	_, api := w.join(Port{Port: 20000, To: 80})
	service := netip.MustParseAddr("10.99.0.1")
	w.answer(api.Namespace, "api", 80)
	w.answer(api.Namespace, "debug", 81)
	w.answer(here, "host", 5432)
	w.Serve([]Virtual{{Address: service, Name: "api", Ports: []uint16{80}, Endpoints: []netip.AddrPort{at(api.Addresses[0], 80)}}})
	instances := []cluster.ServiceInstance{instanceOf("web", web), instanceOf("job", job), instanceOf("api", api, at(node4, 20000)),
		{Offers: []cluster.ServiceOffer{{ServiceName: cluster.ServiceName{Namespace: cluster.DefaultNamespace, Service: "db"}, At: []netip.AddrPort{at(node4, 5432)}}}}}
	places := map[string]netip.AddrPort{"service": at(service, 80), "instance": at(api.Addresses[0], 80), "instance by IPv6": at(api.Addresses[1], 80),
		"port of the node": at(node4, 20000), "another port": at(api.Addresses[0], 81), "program of the machine": at(node4, 5432)}
	look := func(rules []cluster.ServiceRule, refused map[string]string) {
		t.Helper()
		all := cluster.ServiceRules{Rules: rules}
		w.Guard(all.Calls(instances, nil))
		for name, caller := range map[string]Made{"web": web, "job": job} {
			for what, to := range places {
				for _, protocol := range []string{"tcp", "udp"} {
					if protocol == "udp" && to.Port() == 5432 { // it answers from another address
						continue
					}
					want, udpTimeout := strings.Contains(refused[name], what+","), waitTimeout
					if want {
						udpTimeout = pollTimeout
					}
					if got := w.refuses(caller.Namespace, protocol, to, udpTimeout); got != want {
						t.Errorf("with %v %s calls %s by %s: refused %t", rules, name, what, protocol, got)
					}
				}
			}
		}
	}
	without := w.rules()
	const all = "service,instance,instance by IPv6,port of the node,another port,"
	look([]cluster.ServiceRule{rule("deny", "web", "api")}, map[string]string{"web": all})
	look([]cluster.ServiceRule{rule("deny", "*", "api"), rule("allow", "job", "api")}, map[string]string{"web": all})
	look([]cluster.ServiceRule{rule("deny", "*", "*"), rule("allow", "job", "*"), rule("deny", "job", "db")}, map[string]string{"web": all + "program of the machine,", "job": "program of the machine,"})
	w.expect(w.client, node4, 20000, "api "+client4.String()) // the LAN may
	if got := w.query(here, "tcp", api.Addresses[0], 80); !strings.HasPrefix(got, "api") {
		t.Errorf("the machine itself is refused: %q", got)
	}
	w.flush()
	w.eventually("the rules are there again", func() bool { // which may end a call that has just begun
		return errors.Is(w.call(web.Namespace, "tcp", places["instance"], pollTimeout), unix.ECONNREFUSED)
	})
	w.Guard(nil)
	w.eventually("nothing is left", func() bool { return w.rules() == without })
	look(nil, nil)
}

// Who may not call any more loses the connections that he has, and who was called hears of it.
func TestOpenCallsEnd(t *testing.T) {
	w := newWorld(t)
	w.run()
	_, web := w.join()
	_, api := w.join()
	var listener net.Listener
	check(t, Inside(api.Namespace, func() (err error) { listener, err = net.Listen("tcp", ":80"); return err }))
	defer listener.Close()
	caller := w.mustDial(web.Namespace, "tcp", api.Addresses[0], 80)
	defer caller.Close()
	called, err := listener.Accept()
	check(t, err)
	defer called.Close()
	rules := cluster.ServiceRules{Rules: []cluster.ServiceRule{rule("deny", "web", "api")}}
	w.Guard(rules.Calls([]cluster.ServiceInstance{instanceOf("web", web), instanceOf("api", api)}, nil))
	for _, c := range []net.Conn{caller, called} {
		_ = c.SetDeadline(time.Now().Add(waitTimeout))
		_, _ = c.Write([]byte("still there?"))
		if _, err := c.Read(make([]byte, 1)); !errors.Is(err, unix.ECONNRESET) {
			t.Errorf("the connection goes on: %v", err)
		}
	}
}

// BenchmarkGuard is what a change of ten instances among 10,000 costs a node while nobody may call but who is named: 1,000 services, each of which may call another.
func BenchmarkGuard(b *testing.B) {
	w := newWorld(b)
	w.run()
	w.join()
	rules := cluster.ServiceRules{Rules: []cluster.ServiceRule{rule("deny", "*", "*")}}
	instances := func(moved int) (all []cluster.ServiceInstance) {
		for i := range 10000 {
			a := netip.AddrFrom4([4]byte{10, 65, byte(i >> 8), byte(i)})
			if i < 10 {
				a = netip.AddrFrom4([4]byte{10, 66, byte(moved), byte(i)})
			}
			all = append(all, instanceOf(fmt.Sprint("s", i%1000), Made{Addresses: []netip.Addr{a}}))
		}
		return all
	}
	for i := range 1000 {
		rules.Rules = append(rules.Rules, rule("allow", fmt.Sprint("s", i), fmt.Sprint("s", (i+1)%1000)))
	}
	w.Guard(rules.Calls(instances(0), nil))
	for i := 0; b.Loop(); i++ {
		w.Guard(rules.Calls(instances(i%2), nil))
	}
}
