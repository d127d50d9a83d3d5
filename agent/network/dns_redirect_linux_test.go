package network

import (
	"testing"
)

func TestRedirectedDNSLeavesPort53Free(t *testing.T) {
	host := newTestHost(t)
	_, web := host.attach("shop", true)
	_, plain := host.join()
	host.setShopMembers(web)
	host.serveName(hostNamespace, "agent", RedirectedDNSPort)
	host.serveName(hostNamespace, "task", 53)
	from := " " + plain.Addresses[0].String()
	host.expect(plain.Namespace, gateway, 53, "task"+from)

	host.reopen() // the networks are those of an older agent
	check(t, host.RedirectDNS())
	host.expect(plain.Namespace, gateway, 53, "agent"+from)
	host.expect(web.Namespace, gateway, 53, "agent "+web.Addresses[0].String())
	host.expect(hostNamespace, gateway, 53, "agent "+Gateway)
	host.expect(host.client, node4, 53, "task "+client4.String())
	host.flushRules()
	host.mustReconcile()
	host.expect(plain.Namespace, gateway, 53, "agent"+from)

	host.reopen() // an agent that listens on port 53 takes over
	host.mustReconcile()
	host.expect(plain.Namespace, gateway, 53, "task"+from)
}
