// This file lists listening sockets with sock_diag(7), and connects to backends.

package backendcheck

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"time"

	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"

	"github.com/cluster/cluster/agent/network"
)

// dialTimeout limits a connection to an allocation on the same node.
const dialTimeout = time.Second

// Dial is a Config.Dial that connects from the host's network, as the ingress does.
func Dial(ctx context.Context, address netip.AddrPort) error {
	conn, err := (&net.Dialer{Timeout: dialTimeout}).DialContext(ctx, "tcp", address.String())
	if err != nil {
		return err
	}
	return conn.Close()
}

// Listeners is a Config.Listeners. Unlike a read of /proc/net/tcp, its cost does not grow with the
// host's connections.
func Listeners(namespace string) (sockets []netip.AddrPort, err error) {
	list := func() error {
		v4, err4 := listenersOf(unix.AF_INET, net.IPv4len)
		v6, err6 := listenersOf(unix.AF_INET6, net.IPv6len)
		sockets = append(v4, v6...)
		return errors.Join(err4, err6)
	}
	if namespace == "" {
		err = list()
	} else {
		err = network.InNamespace(namespace, list)
	}
	return sockets, err
}

func listenersOf(family byte, addressLength int) (sockets []netip.AddrPort, _ error) {
	const requestSize, stateListen = 56, 10 // of struct inet_diag_req_v2; TCP_LISTEN
	payload := make([]byte, requestSize)
	payload[0], payload[1] = family, unix.IPPROTO_TCP
	binary.NativeEndian.PutUint32(payload[4:], 1<<stateListen)
	request := nl.NewNetlinkRequest(unix.SOCK_DIAG_BY_FAMILY, unix.NLM_F_DUMP)
	request.AddRawData(payload)
	messages, err := request.Execute(unix.NETLINK_INET_DIAG, unix.SOCK_DIAG_BY_FAMILY)
	if err != nil {
		return nil, fmt.Errorf("list listening sockets: %w", err)
	}
	for _, m := range messages { // struct inet_diag_msg has the local port at 4, and the address at 8
		if len(m) >= 8+addressLength {
			address, _ := netip.AddrFromSlice(m[8 : 8+addressLength])
			sockets = append(sockets, netip.AddrPortFrom(address.Unmap(), binary.BigEndian.Uint16(m[4:])))
		}
	}
	return sockets, nil
}
