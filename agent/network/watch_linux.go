// This file watches netlink for changes to interfaces and firewall rules.

package network

import (
	"bytes"
	"encoding/binary"
	"strings"

	"github.com/mdlayher/netlink"
	"golang.org/x/sys/unix"

	"github.com/cluster/cluster/agent/internal/netwatch"
)

// needsReconcile reports whether a netlink notification may require a repair: a foreign interface
// was added, one of ours or its route was removed, forwarding changed host-wide or was disabled on
// an interface, or firewall tables, chains or rules changed.
func needsReconcile(family int, m netlink.Message, links string) bool {
	if family == unix.NETLINK_NETFILTER {
		switch m.Header.Type & 0xff {
		case unix.NFT_MSG_NEWTABLE, unix.NFT_MSG_DELTABLE, unix.NFT_MSG_NEWCHAIN, unix.NFT_MSG_DELCHAIN, unix.NFT_MSG_NEWRULE, unix.NFT_MSG_DELRULE, unix.NFT_MSG_DELSET:
			return true
		}
		return false
	}
	switch m.Header.Type {
	case unix.RTM_NEWLINK:
		const created = 1<<32 - 1 // a new interface has all flags marked as changed
		return len(m.Data) >= unix.SizeofIfInfomsg && binary.NativeEndian.Uint32(m.Data[12:]) == created && !strings.HasPrefix(netwatch.LinkName(m), links)
	case unix.RTM_DELLINK:
		return strings.HasPrefix(netwatch.LinkName(m), links)
	case unix.RTM_DELROUTE: // routes to allocations are in the main table, and lead to one address
		to := netwatch.Attribute(m, unix.SizeofRtMsg, unix.RTA_DST)
		return to != nil && int(m.Data[1]) == 8*len(to) && m.Data[4] == unix.RT_TABLE_MAIN
	case unix.RTM_NEWNETCONF:
		const device, all = 1, -1 // the interface index attribute, and its value for all interfaces
		const forwards = 2
		if len(m.Data) < 4 {
			return false
		}
		attributes, _ := netlink.UnmarshalAttributes(m.Data[4:])                                                        // skip the padded family field
		if len(attributes) == 2 && attributes[1].Type == forwards && bytes.Equal(attributes[1].Data, make([]byte, 4)) { // a new interface would report all attributes
			return true
		}
		for _, a := range attributes {
			if a.Type == device && len(a.Data) == 4 {
				return int32(binary.NativeEndian.Uint32(a.Data)) == all
			}
		}
	}
	return false
}
