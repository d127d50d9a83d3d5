// This file detects when another program changes the tunnel's interface, routing or firewall rules.

package tunnel

import (
	"context"
	"net/netip"
	"slices"
	"sync"

	"github.com/mdlayher/netlink"
	"golang.org/x/sys/unix"

	"github.com/cluster/cluster/agent/internal/netwatch"
)

// watchHost signals changed when the tunnel may need a repair, until ctx is done.
func (t *Tunnel) watchHost(ctx context.Context, watchers *sync.WaitGroup, changed chan<- struct{}) {
	watch := func(isRelevant func(netlink.Message) bool, family int, groups ...uint32) {
		conn, err := netwatch.Subscribe(family, groups...)
		if err != nil {
			t.config.Log.Warn("cannot watch the host's network; the tunnel is repaired only every "+reconcileInterval.String(), "err", err)
			return
		}
		context.AfterFunc(ctx, func() { conn.Close() })
		watchers.Go(func() { netwatch.Watch(conn, isRelevant, changed) })
	}
	watch(t.affectsRouting, unix.NETLINK_ROUTE, unix.RTNLGRP_LINK,
		unix.RTNLGRP_IPV4_ROUTE, unix.RTNLGRP_IPV6_ROUTE, unix.RTNLGRP_IPV4_RULE, unix.RTNLGRP_IPV6_RULE)
	watch(t.affectsGuard, unix.NETLINK_NETFILTER, unix.NFNLGRP_NFTABLES)
}

func (t *Tunnel) affectsRouting(m netlink.Message) bool {
	switch m.Header.Type {
	case unix.RTM_DELRULE:
		return true
	case unix.RTM_NEWLINK, unix.RTM_DELLINK:
		return netwatch.LinkName(m) == t.config.Link
	}
	address, ok := netip.AddrFromSlice(netwatch.Attribute(m, unix.SizeofRtMsg, unix.RTA_DST))
	if !ok {
		return false
	}
	to := netip.PrefixFrom(address, int(m.Data[1])) // rtm_dst_len
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, own := range t.subnet.Prefixes() {
		if to.IsSingleIP() && own.Contains(address) { // an allocation, or the tunnel's own address
			return address == firstAddr(own)
		}
	}
	return to == t.config.Services || slices.ContainsFunc(t.subnet.Range.Prefixes(), to.Overlaps)
}

func (t *Tunnel) affectsGuard(m netlink.Message) bool {
	const headerSize = 4 // struct nfgenmsg
	switch m.Header.Type & 0xff {
	case unix.NFT_MSG_DELTABLE, unix.NFT_MSG_DELCHAIN, unix.NFT_MSG_DELRULE, unix.NFT_MSG_NEWRULE: // all name the table in the same attribute
		name := unix.ByteSliceToString(netwatch.Attribute(m, headerSize, unix.NFTA_TABLE_NAME))
		return name == t.config.Link || name == portGuardTable(t.config.Link).Name
	}
	return false
}
