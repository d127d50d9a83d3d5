//go:build !linux

package ingress

import "net"

// allowLostAddress does nothing on this platform.
func allowLostAddress(*net.TCPListener) {}
