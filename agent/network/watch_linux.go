package network

import (
	"bytes"
	"encoding/binary"
	"errors"
	"strings"

	"github.com/mdlayher/netlink"
	"golang.org/x/sys/unix"
)

// needsReconcile reports whether a message of the kernel about interfaces or packet rules tells of something that may have to be mended: interfaces that came,
// or were ours and went, forwarding that was turned on or off for the whole machine or off for an interface, and rules that went.
func needsReconcile(family int, m netlink.Message, links string) bool {
	if family == unix.NETLINK_NETFILTER {
		switch m.Header.Type & 0xff {
		case unix.NFT_MSG_NEWTABLE, unix.NFT_MSG_DELTABLE, unix.NFT_MSG_NEWCHAIN, unix.NFT_MSG_DELCHAIN, unix.NFT_MSG_DELRULE, unix.NFT_MSG_DELSET:
			return true
		}
		return false
	}
	switch m.Header.Type {
	case unix.RTM_NEWLINK:
		const created = 1<<32 - 1 // all of its flags have changed
		return len(m.Data) >= unix.SizeofIfInfomsg && binary.NativeEndian.Uint32(m.Data[12:]) == created && !strings.HasPrefix(linkNameOf(m), links)
	case unix.RTM_DELLINK:
		return strings.HasPrefix(linkNameOf(m), links)
	case unix.RTM_NEWNETCONF:
		const device, all = 1, -1 // which interface it is about
		const forwards = 2
		if len(m.Data) < 4 {
			return false
		}
		attributes, _ := netlink.UnmarshalAttributes(m.Data[4:])                                                        // behind the family, which is padded
		if len(attributes) == 2 && attributes[1].Type == forwards && bytes.Equal(attributes[1].Data, make([]byte, 4)) { // of a new interface all is told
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

// linkNameOf is the name of the interface that a message is about.
func linkNameOf(m netlink.Message) string {
	if len(m.Data) < unix.SizeofIfInfomsg {
		return ""
	}
	attributes, _ := netlink.UnmarshalAttributes(m.Data[unix.SizeofIfInfomsg:])
	for _, a := range attributes {
		if a.Type == unix.IFLA_IFNAME {
			return strings.TrimRight(string(a.Data), "\x00")
		}
	}
	return ""
}

// subscribeNetlink opens a connection on which the kernel tells of changes.
func subscribeNetlink(family int, groups ...uint32) (*netlink.Conn, error) {
	c, err := netlink.Dial(family, nil)
	if err != nil {
		return nil, err
	}
	for _, g := range groups {
		if err := c.JoinGroup(g); err != nil {
			return nil, errors.Join(err, c.Close())
		}
	}
	return c, nil
}
