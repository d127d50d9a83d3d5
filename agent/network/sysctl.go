// This file decides which sysctls to change for IP forwarding, and which to restore.

package network

import (
	"slices"
	"strings"
)

// sysctl is a host setting that is changed to enable forwarding while networks exist.
type sysctl struct{ Path, Before, After string }

// hostLink describes a host interface for forwarding decisions.
type hostLink struct {
	Name   string
	Bridge bool
}

// forwardingSysctls returns the ordered changes needed to forward between these interfaces and
// allocations. read must return "" for sysctls that the kernel lacks. It changes as little as
// possible. Enabling IPv6 forwarding host-wide discards learned routers, so it is done only on
// kernels without force_forwarding, after making the interfaces keep accepting router
// advertisements.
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

// The host-wide forwarding sysctls, which Docker and operators use.
const (
	ipv4ForwardAll = "ipv4/ip_forward"
	ipv6ForwardAll = "ipv6/conf/all/forwarding"
)

// sysctlsToRestore returns the changes to undo after the last network, newest first. Forwarding
// stays enabled where other software may have come to depend on it.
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

// isolationElements returns the elements for interfaces that did not forward before our changes,
// and between which traffic must stay blocked. Bridges are exempt: those of container engines must
// keep working, whoever enabled forwarding first.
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

// ifname pads an interface name to the form that the kernel compares.
func ifname(name string) string { return name + strings.Repeat("\x00", max(16-len(name), 0)) }
