package network

import (
	"encoding/binary"
	"slices"
	"testing"

	"github.com/mdlayher/netlink"
	"golang.org/x/sys/unix"
)

// linkMessage returns a netlink notification about an interface.
func linkMessage(kind netlink.HeaderType, change uint32, name string) netlink.Message {
	data := binary.NativeEndian.AppendUint32(make([]byte, 12), change)
	attributes, _ := netlink.MarshalAttributes([]netlink.Attribute{{Type: unix.IFLA_IFNAME, Data: []byte(name + "\x00")}})
	return netlink.Message{Header: netlink.Header{Type: kind}, Data: append(data, attributes...)}
}

func TestNeedsReconcile(t *testing.T) {
	const created = 1<<32 - 1
	for _, c := range []struct {
		what   string
		family int
		m      netlink.Message
		want   bool
	}{
		{"a new interface", unix.NETLINK_ROUTE, linkMessage(unix.RTM_NEWLINK, created, "eth1"), true},
		{"a changed interface", unix.NETLINK_ROUTE, linkMessage(unix.RTM_NEWLINK, 1, "eth1"), false},
		{"a new allocation interface", unix.NETLINK_ROUTE, linkMessage(unix.RTM_NEWLINK, created, "cl-1"), false},
		{"a deleted allocation interface", unix.NETLINK_ROUTE, linkMessage(unix.RTM_DELLINK, 0, "cl-1"), true},
		{"another deleted interface", unix.NETLINK_ROUTE, linkMessage(unix.RTM_DELLINK, 0, "eth1"), false},
		{"a deleted table", unix.NETLINK_NETFILTER, netlink.Message{Header: netlink.Header{Type: unix.NFNL_SUBSYS_NFTABLES<<8 | unix.NFT_MSG_DELTABLE}}, true},
		{"a new element", unix.NETLINK_NETFILTER, netlink.Message{Header: netlink.Header{Type: unix.NFNL_SUBSYS_NFTABLES<<8 | unix.NFT_MSG_NEWSETELEM}}, false},
	} {
		if got := needsReconcile(c.family, c.m, "cl-"); got != c.want {
			t.Errorf("%s: needsReconcile = %v, want %v", c.what, got, c.want)
		}
	}
}

// No netlink or control message may crash the agent.
func FuzzKernelMessages(f *testing.F) {
	for _, m := range []netlink.Message{linkMessage(unix.RTM_NEWLINK, 1<<32-1, "eth0"), linkMessage(unix.RTM_DELLINK, 0, "cl-1")} {
		f.Add(uint16(m.Header.Type), m.Data)
	}
	f.Add(uint16(unix.RTM_NEWNETCONF), []byte{2, 0, 0, 0, 8, 0, 1, 0, 255, 255, 255, 255})
	f.Add(uint16(0), unix.PktInfo4(&unix.Inet4Pktinfo{Ifindex: 7, Spec_dst: [4]byte{127, 0, 0, 1}}))
	f.Add(uint16(0), unix.PktInfo6(&unix.Inet6Pktinfo{Ifindex: 7, Addr: [16]byte{15: 1}}))
	f.Fuzz(func(t *testing.T, kind uint16, data []byte) {
		m := netlink.Message{Header: netlink.Header{Type: netlink.HeaderType(kind)}, Data: data}
		needsReconcile(unix.NETLINK_ROUTE, m, "cl-")
		needsReconcile(unix.NETLINK_NETFILTER, m, "cl-")
		if once := replyPktInfo(slices.Clone(data)); replyPktInfo([]byte(once)) != once {
			t.Errorf("replyPktInfo is not idempotent for %x", once)
		}
	})
}

func FuzzLegacyCommands(f *testing.F) {
	f.Add("-P INPUT DROP\n-P FORWARD DROP\n-N DOCKER-USER\n-A DOCKER-USER -i cl-+ -j ACCEPT\n-A INPUT -i cl-+ -j ACCEPT")
	f.Fuzz(func(t *testing.T, rules string) {
		for _, args := range legacyCommands(rules, "cl-", "clt", tunnelUses{true, true}, false) {
			if len(args) < 3 || args[0] != "-D" && args[0] != "-I" {
				t.Errorf("iptables arguments = %q, want -D or -I", args)
			}
		}
	})
}
