//go:build !linux

package ingress

import (
	"errors"
	"net"
)

var errHandoverUnsupported = errors.New("ingress socket handover is supported only on Linux")

func sendSockets(*net.UnixConn, []byte, []socket) error { return errHandoverUnsupported }

func receiveSockets(*net.UnixConn) ([]byte, []socket, error) { return nil, nil, errHandoverUnsupported }
