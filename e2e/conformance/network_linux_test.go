// This file checks DNS, Services and the pod network.

package conformance

import (
	"fmt"
	"regexp"
	"strings"
)

const (
	ipv4  = `\d+\.\d+\.\d+\.\d+`
	podIP = "env: [{name: POD_IP, valueFrom: {fieldRef: {fieldPath: status.podIP}}}]"
)

// fullName returns the DNS name of a Service.
func (s *scenario) fullName(service string) string {
	return service + "." + s.namespace + ".svc.cluster.local"
}

func externalName(name, target string) string {
	return service(name, "type: ExternalName, externalName: "+target)
}

// nodePort returns the port that a Service with one port has on the nodes.
func (s *scenario) nodePort(service string) string {
	output := s.cluster("kube", "get", "svc/"+service)
	s.expect("the Service", output, `(?s).* 80:\d+/TCP .*`)
	return regexp.MustCompile(`80:(\d+)/TCP`).FindStringSubmatch(output)[1]
}

func names(s *scenario) {
	s.cluster("node", "allow", "-privileged", "-read-only-path", "/etc/hosts")
	const mountsHosts = "volumes: [{name: hosts, hostPath: {path: /etc/hosts, type: File}}]"
	hostsAt := func(path string) string {
		return "volumeMounts: [{name: hosts, readOnly: true, mountPath: " + path + "}]"
	}
	s.apply(pod("named", "hostname: host, subdomain: headless", serving("v1", podIP)), pod("unlisted", "hostname: host, subdomain: absent", only(idle, podIP)),
		service("headless", "clusterIP: None", selects("named")), service("regular", selects("named")))
	address := s.exec("named", "echo $POD_IP")
	resolves := func(kind, name, pattern string) { s.awaitOutput("named", "probe dns "+kind+" "+name, pattern) }
	inHosts := func(target, name string) {
		s.prints(target, `awk -v ip=$POD_IP '$1 == ip' /etc/hosts`, `(?s).*\s`+name+`(\s.*)?`)
	}
	s.check("hosts-entries", func() {
		inHosts("unlisted", "host")
		inHosts("unlisted", s.fullName("host.absent"))
	})
	s.check("dns-hostname", func() {
		inHosts("named", "host")
		inHosts("named", s.fullName("host.headless"))
	})
	s.check("dns-subdomain", func() {
		resolves("A", s.fullName("host.headless"), address)
		resolves("A", s.fullName("headless"), address)
	})
	for check, suffixes := range map[string][]string{"dns-services": {s.fullName("")}, "dns-partial-names": {"", "." + s.namespace, "." + s.namespace + ".svc"}} {
		s.check(check, func() {
			for _, suffix := range suffixes {
				resolves("A", "headless"+suffix, address)
				resolves("A", "regular"+suffix, ipv4)
				resolves("SRV", "_http._tcp.headless"+suffix, `\d+ \d+ \d+ `+s.fullName("host.headless")+`\.`)
				resolves("SRV", "_http._tcp.regular"+suffix, `\d+ \d+ 80 `+s.fullName("regular")+`\.`)
			}
			resolves("PTR", "$(probe dns A regular)", s.fullName("regular")+`\.`)
		})
	}
	s.check("dns-external-name", func() {
		for _, target := range []string{"first.example.test", "second.example.test"} {
			s.apply(externalName("external", target))
			resolves("CNAME", s.fullName("external"), target+`\.`)
		}
		s.apply(service("external", selects("named")))
		resolves("A", s.fullName("external"), ipv4)
	})
	s.check("dns-config", func() {
		s.apply(pod("custom", fmt.Sprintf("dnsPolicy: None, dnsConfig: {nameservers: [%s], searches: [example.test]}", s.server.IP), only(idle)))
		s.prints("custom", "grep -E '^(nameserver|search)' /etc/resolv.conf | sort", fmt.Sprintf("nameserver %s\nsearch example.test", s.server.IP))
	})
	s.check("host-aliases", func() {
		s.apply(pod("aliases", "hostAliases: [{ip: 192.0.2.7, hostnames: [foo, bar]}]", only(idle)))
		s.prints("aliases", `grep ^192.0.2.7 /etc/hosts | tr -s ' \t' '\n' | sort -u | xargs`, "192.0.2.7 bar foo")
	})
	s.check("managed-hosts", func() {
		s.apply(pod("managed", mountsHosts, "containers: ["+members(container("plain", idle, podIP), container("mounts", idle,
			"volumeMounts: [{name: hosts, readOnly: true, mountPath: /etc/hosts}, {name: hosts, readOnly: true, mountPath: /original}]"))+"]"),
			pod("on-host", mountsHosts, "hostNetwork: true", only(idle, hostsAt("/original"))))
		inHosts("managed -c plain", "managed")
		s.prints("managed -c mounts", "cmp /etc/hosts /original", "")
		s.prints("on-host", "grep . /original | grep -vxFf /etc/hosts || :", "")
	})
}

func podNetwork(s *scenario) {
	s.cluster("node", "allow", "-privileged")
	s.apply(pod("on-a", "nodeName: a", serving("v1", podIP)), pod("on-b", "nodeName: b", serving("v1", podIP)),
		pod("pod", "nodeName: a", only(idle)), pod("node", "nodeName: a, hostNetwork: true", only(idle)))
	for _, client := range []string{"pod", "node"} {
		for _, protocol := range []string{"tcp", "udp"} {
			s.check(client+"-to-pod-"+protocol, func() {
				for _, server := range []string{"on-a", "on-b"} {
					s.awaitOutput(client, "probe get "+protocol+" "+s.exec(server, "echo $POD_IP")+":8080 1", server)
				}
			})
		}
	}
	s.check("host-ports", func() {
		listeners := [][3]string{{"loopback", "tcp", "127.0.0.1"}, {"tcp", "tcp", s.a.Address().String()}, {"udp", "udp", s.a.Address().String()}}
		for _, l := range listeners {
			s.apply(pod(l[0], "nodeName: a", serving("v1", fmt.Sprintf("ports: [{containerPort: 8080, hostPort: 7000, protocol: %s, hostIP: %s}]", strings.ToUpper(l[1]), l[2]))))
		}
		for _, l := range listeners {
			s.awaitOutput("node", "probe get "+l[1]+" "+l[2]+":7000 1", l[0])
		}
	})
	for check, backends := range map[string][2]string{"slices-addresses": {"on-a", "on-b"}, "slices-ports": {"on-b", "on-b"}} {
		s.check(check, func() {
			manifests := []string{service(check, "ports: [{name: p0, port: 80}, {name: p1, port: 81}]")}
			for i, backend := range backends {
				manifests = append(manifests, object("discovery.k8s.io/v1", "EndpointSlice", fmt.Sprintf("%s-%d, labels: {kubernetes.io/service-name: %[1]s}", check, i),
					fmt.Sprintf("addressType: IPv4, ports: [{name: p%d, port: 8080}], endpoints: [{addresses: [%s]}]", i, s.exec(backend, "echo $POD_IP"))))
			}
			s.apply(manifests...)
			for i, backend := range backends {
				s.awaitOutput("pod", fmt.Sprintf("probe get tcp %s:8%d 1", check, i), backend)
			}
		})
	}
}

func services(s *scenario) {
	s.apply(pod("client", "nodeName: a", only(idle)), pod("web", "nodeName: b", serving("v1")), pod("other", serving("v1")), service("other", selects("other")))
	reaches := func(protocol, address, pods string) {
		count := 1 + 20*strings.Count(pods, ",")
		s.awaitOutput("client", fmt.Sprintf("probe get %s %s %d", protocol, address, count), pods)
	}
	// serves expects a Service of the pod "web" under its name, its address and any node port.
	serves := func(name, kind string) {
		reaches("tcp", name, "web")
		reaches("tcp", "$(probe dns A "+name+")", "web")
		if kind == "NodePort" {
			reaches("tcp", s.a.Address().String()+":"+s.nodePort(name), "web")
			reaches("tcp", s.b.Address().String()+":"+s.nodePort(name), "web")
		}
	}
	s.check("node-port", func() {
		s.apply(service("published", "type: NodePort", selects("web")))
		serves("published", "NodePort")
	})
	for _, kind := range []string{"ClusterIP", "NodePort"} {
		from, to := "external-to-"+strings.ToLower(kind), strings.ToLower(kind)+"-to-external"
		s.check(from, func() {
			s.apply(externalName(from, s.fullName("other")))
			s.apply(service(from, "type: "+kind, selects("web")))
			serves(from, kind)
		})
		s.check(to, func() {
			s.apply(service(to, "type: "+kind, selects("web")))
			serves(to, kind)
			s.apply(externalName(to, s.fullName("other")))
			s.awaitOutput("client", "probe dns CNAME "+to, s.fullName("other")+`\.`)
			reaches("tcp", to, "other")
		})
	}
	member := func(name, service, port string) string {
		return podWith(name+", labels: {app: "+service+"}", serving("v1", "ports: [{name: "+port+", containerPort: 8080}]"))
	}
	s.check("endpoints", func() {
		s.apply(service("pool", selects("pool")), member("one", "pool", "http"))
		reaches("tcp", "pool", "one")
		s.apply(member("two", "pool", "http"))
		reaches("tcp", "pool", "one,two")
		s.delete("pod/one")
		s.awaitOutput("client", "probe get tcp pool 10", "two")
		s.delete("pod/two")
		reaches("tcp", "pool", "unreachable")
	})
	s.check("endpoints-by-port", func() {
		s.apply(service("ports", "selector: {app: ports}, ports: [{name: a, port: 80, targetPort: first}, {name: b, port: 81, targetPort: second}]"),
			member("first", "ports", "first"), member("second", "ports", "second"))
		s.awaitOutput("client", "probe get tcp ports:80 10; probe get tcp ports:81 10", "first\nsecond")
		s.delete("pod/first")
		reaches("tcp", "ports:80", "unreachable")
		reaches("tcp", "ports:81", "second")
	})
	s.check("both-protocols", func() {
		const tcp, udp = "{name: tcp, port: 80, targetPort: 8080}", "{name: udp, port: 80, targetPort: 8080, protocol: UDP}"
		for _, step := range [][3]string{{members(tcp, udp), "web", "web"}, {tcp, "web", "unreachable"}, {udp, "unreachable", "web"}} {
			s.apply(service("protocols", "selector: {app: web}, ports: ["+step[0]+"]"))
			reaches("tcp", "protocols:80", step[1])
			reaches("udp", "protocols:80", step[2])
		}
	})
}

func sessionAffinity(s *scenario) {
	s.apply(pod("client", "nodeName: a", only(idle)), workload("Deployment", "web", "replicas: 3", serving("v1")))
	for _, kind := range []string{"ClusterIP", "NodePort"} {
		name := "affinity-" + strings.ToLower(kind)
		// reaches expects requests to reach count pods, once all three have been reached without affinity.
		reaches := func(affinity string, count int) {
			s.apply(service(name, "type: "+kind, "sessionAffinity: "+affinity, selects("web")))
			address := name
			if kind == "NodePort" {
				address = s.b.Address().String() + ":" + s.nodePort(name)
			}
			s.awaitOutput("client", "probe get tcp "+address+" 40", fmt.Sprintf(`(web-\w+,?){%d}`, count))
		}
		reaches("None", 3)
		s.check(name, func() { reaches("ClientIP", 1) })
		s.check(name+"-switch", func() {
			reaches("None", 3)
			reaches("ClientIP", 1)
		})
	}
}
