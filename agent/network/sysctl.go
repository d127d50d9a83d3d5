package network

import (
	"slices"
	"strings"
)

// sysctl is one of the machine's own that is another while there are networks: the machine forwards what arrives at its interfaces.
type sysctl struct{ Path, Before, After string }

// hostLink is an interface of the machine, as far as forwarding is concerned.
type hostLink struct {
	Name   string
	Bridge bool
}

// forwardingSysctls is what remains to be set so that packets pass from these interfaces to allocations and back, in order. Reading gives "" for what the kernel
// does not know. All is left as it is but what must be: turning on IPv6 forwarding for the whole machine makes it forget the routers that it heard of, and
// so is done only by kernels that know no other way, after the interfaces were told to go on listening to them.
func forwardingSysctls(devices []hostLink, ipv6 bool, read func(string) string) []sysctl {
	var all []sysctl
	need := func(path, before, after string) {
		if read(path) == before {
			all = append(all, sysctl{path, before, after})
		}
	}
	for _, d := range devices {
		need("ipv4/conf/"+d.Name+"/forwarding", "0", "1")
	}
	if !ipv6 || read(ipv6ForwardAll) != "0" {
		return all
	}
	for _, d := range devices {
		need("ipv6/conf/"+d.Name+"/force_forwarding", "0", "1")
	}
	if read("ipv6/conf/all/force_forwarding") == "" {
		for _, d := range devices {
			need("ipv6/conf/"+d.Name+"/accept_ra", "1", "2")
		}
		need(ipv6ForwardAll, "0", "1")
	}
	return all
}

// Whether the machine forwards from all of its interfaces. Docker and people turn it on so.
const (
	ipv4ForwardAll = "ipv4/ip_forward"
	ipv6ForwardAll = "ipv6/conf/all/forwarding"
)

// sysctlsToRestore are the settings to turn back after the last network, newest first. Where somebody else needs forwarding meanwhile, or may, it stays.
func sysctlsToRestore(changed []sysctl, read func(string) string) []sysctl {
	var all []sysctl
	for _, s := range slices.Backward(changed) {
		ownRules := strings.HasSuffix(s.Path, "/force_forwarding") || strings.HasPrefix(s.Path, "ipv4/") && read(ipv4ForwardAll) == "0"
		if ownRules && read(s.Path) == s.After {
			all = append(all, sysctl{s.Path, s.After, s.Before})
		}
	}
	return all
}

// isolationElements are the interfaces between which nothing passed before our settings, and so is not to pass now, as elements of the table. Bridges are none of
// them: those that engines of containers make must go on working whatever turned on forwarding first.
func isolationElements(devices []hostLink, changed []sysctl, read func(string) string) map[elementKey]elementValue {
	all := map[elementKey]elementValue{}
	has := func(path string) bool {
		return slices.ContainsFunc(changed, func(s sysctl) bool { return s.Path == path })
	}
	for _, d := range devices {
		if d.Bridge {
			continue
		}
		if has("ipv4/conf/"+d.Name+"/forwarding") && read(ipv4ForwardAll) == "0" {
			all[elementKey{setIsolated + "4", ifname(d.Name)}] = elementValue{}
		}
		if has("ipv6/conf/"+d.Name+"/force_forwarding") && read(ipv6ForwardAll) == "0" || has(ipv6ForwardAll) {
			all[elementKey{setIsolated + "6", ifname(d.Name)}] = elementValue{}
		}
	}
	return all
}

// ifname is an interface's name as the kernel compares it.
func ifname(name string) string { return name + strings.Repeat("\x00", max(16-len(name), 0)) }
