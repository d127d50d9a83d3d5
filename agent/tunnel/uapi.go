// This file implements the client side of WireGuard's configuration protocol (UAPI).

package tunnel

import (
	"bufio"
	"encoding/hex"
	"fmt"
	"io"
	"net/netip"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/cluster/cluster/cluster"
)

// writeChange writes a change as a UAPI set request.
func writeChange(w io.Writer, c deviceChange) error {
	b := bufio.NewWriter(w)
	fmt.Fprint(b, "set=1\n")
	if !c.key.IsZero() {
		fmt.Fprintf(b, "private_key=%x\n", c.key[:])
	}
	if c.port != 0 {
		fmt.Fprintf(b, "listen_port=%d\n", c.port)
	}
	for _, p := range c.peers {
		fmt.Fprintf(b, "public_key=%x\n", p.key[:])
		if p.remove {
			fmt.Fprint(b, "remove=true\n")
			continue
		}
		if p.endpoint.IsValid() {
			fmt.Fprintf(b, "endpoint=%s\n", p.endpoint)
		}
		if p.allowed != nil {
			fmt.Fprint(b, "replace_allowed_ips=true\n")
		}
		for _, prefix := range p.allowed {
			fmt.Fprintf(b, "allowed_ip=%s\n", prefix)
		}
		if p.keepalive != 0 {
			fmt.Fprintf(b, "persistent_keepalive_interval=%d\n", int(p.keepalive.Seconds()))
		}
	}
	fmt.Fprint(b, "\n")
	return b.Flush()
}

// readDevice reads a UAPI response up to its terminating empty line. The response to a set request
// contains only an error code.
func readDevice(r *bufio.Reader) (deviceState, error) {
	d := deviceState{peers: map[cluster.TunnelKey]peerStatus{}}
	var key cluster.TunnelKey // of the current peer
	var seconds, nanoseconds int64
	var responseErr error
	for {
		line, err := r.ReadString('\n')
		if err != nil {
			return d, err
		}
		name, value, _ := strings.Cut(strings.TrimSuffix(line, "\n"), "=")
		if name == "" {
			return d, responseErr
		}
		c := d.peers[key]
		switch name {
		case "private_key":
			d.key, err = readKey(value)
		case "listen_port":
			var port uint64
			port, err = strconv.ParseUint(value, 10, 16)
			d.port = uint16(port)
		case "public_key":
			key, err = readKey(value)
			c, seconds, nanoseconds = peerStatus{}, 0, 0
		case "endpoint":
			c.endpoint, err = netip.ParseAddrPort(value)
		case "allowed_ip":
			var prefix netip.Prefix
			prefix, err = netip.ParsePrefix(value)
			c.allowed = append(c.allowed, prefix)
		case "persistent_keepalive_interval":
			var interval uint64
			interval, err = strconv.ParseUint(value, 10, 16)
			c.keepalive = time.Duration(interval) * time.Second
		case "last_handshake_time_sec":
			seconds, err = strconv.ParseInt(value, 10, 64)
		case "last_handshake_time_nsec":
			nanoseconds, err = strconv.ParseInt(value, 10, 64)
		case "tx_bytes":
			c.sent, err = strconv.ParseUint(value, 10, 64)
		case "rx_bytes":
			c.received, err = strconv.ParseUint(value, 10, 64)
		case "errno":
			var number int
			if number, err = strconv.Atoi(value); number != 0 {
				responseErr = syscall.Errno(max(number, -number))
			}
		}
		if err != nil {
			return d, fmt.Errorf("read %s: %w", name, err) // omit the value, which can be a key
		}
		if key.IsZero() {
			continue
		}
		if seconds > 0 || nanoseconds > 0 {
			c.lastHandshake = time.Unix(seconds, nanoseconds)
		}
		d.peers[key] = c
	}
}

func readKey(text string) (key cluster.TunnelKey, err error) {
	if len(text) != 2*len(key) {
		return key, fmt.Errorf("a key must have %d digits", 2*len(key))
	}
	_, err = hex.Decode(key[:], []byte(text))
	return key, err
}
