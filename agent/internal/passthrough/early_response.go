// This file keeps a failed upload from hiding the backend's response, such as a 413.

package passthrough

import (
	"crypto/tls"
	"errors"
	"io"
	"net"
	"sync"
	"sync/atomic"
	"syscall"
	"time"
)

// BackendConn is a connection for http.Transport. If the backend has closed it, Write discards the
// data and reports success, because on a write error the transport drops a response that has
// arrived. Read, which the transport always has pending, reports the failure instead.
type BackendConn struct {
	net.Conn
	wasReset atomic.Bool // Write has consumed the socket's ECONNRESET
}

// Write sends part of a request.
func (c *BackendConn) Write(p []byte) (int, error) {
	n, err := c.Conn.Write(p)
	switch {
	case errors.Is(err, syscall.ECONNRESET):
		c.wasReset.Store(true)
	case !errors.Is(err, syscall.EPIPE):
		return n, err
	}
	return len(p), nil
}

// Read reads part of a response.
func (c *BackendConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	if err == io.EOF && c.wasReset.Load() { // a response without a length must not appear complete
		err = syscall.ECONNRESET
	}
	return n, err
}

// HalfCloseConn is a connection whose write side can be closed separately.
type HalfCloseConn interface {
	net.Conn
	CloseWrite() error
}

// lastResponseTimeout is how long a client may take to receive the rest of a backend's data after
// the other direction has failed.
const lastResponseTimeout = time.Second

// Relay runs copyStream in both directions, and propagates half-closes. It returns when both have
// ended, or one has failed. backend must be a *net.TCPConn, or a *tls.Conn on top of one.
func Relay(client, backend HalfCloseConn, copyStream func(to, from HalfCloseConn) (int64, error)) {
	closeBoth := func() { client.Close(); backend.Close() }
	var reverse sync.WaitGroup
	reverse.Go(func() {
		if _, err := copyStream(client, backend); err != nil {
			closeBoth()
			return
		}
		client.CloseWrite()
	})
	if _, err := copyStream(backend, client); err == nil {
		backend.CloseWrite()
	} else { // either side has failed, but what the backend has sent may explain why
		closeRead(backend)
		defer time.AfterFunc(lastResponseTimeout, closeBoth).Stop()
	}
	reverse.Wait()
}

// closeRead makes reads return what has arrived, and then EOF.
func closeRead(c net.Conn) {
	if encrypted, ok := c.(*tls.Conn); ok {
		c = encrypted.NetConn()
	}
	c.(*net.TCPConn).CloseRead()
}
