package netwatch

import (
	"errors"
	"slices"

	"github.com/mdlayher/netlink"
	"golang.org/x/sys/unix"

	"github.com/cluster/cluster/internal/timeutil/wakeup"
)

// Subscribe opens a netlink connection that receives the notifications of the groups.
func Subscribe(family int, groups ...uint32) (*netlink.Conn, error) {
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

// Watch signals changed, without blocking, when a relevant notification arrives or any were lost.
// It returns when the connection is closed.
func Watch(c *netlink.Conn, isRelevant func(netlink.Message) bool, changed chan<- struct{}) {
	for {
		messages, err := c.Receive()
		lost := errors.Is(err, unix.ENOBUFS)
		if err != nil && !lost {
			return
		}
		if lost || slices.ContainsFunc(messages, isRelevant) {
			wakeup.Send(changed)
		}
	}
}

// Attribute returns an attribute of a message whose fixed header has the given size, or nil.
func Attribute(m netlink.Message, headerSize int, kind uint16) []byte {
	if len(m.Data) < headerSize {
		return nil
	}
	attributes, _ := netlink.UnmarshalAttributes(m.Data[headerSize:]) // none if malformed
	for _, a := range attributes {
		if a.Type == kind {
			return a.Data
		}
	}
	return nil
}

// LinkName returns the interface name in a link message.
func LinkName(m netlink.Message) string {
	return unix.ByteSliceToString(Attribute(m, unix.SizeofIfInfomsg, unix.IFLA_IFNAME))
}
