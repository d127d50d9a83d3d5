// This file connects to a receiver and sends lines to it.

package logdriver

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"syscall"
	"time"

	"github.com/cluster/cluster/driver"
)

const (
	dialTimeout = 10 * time.Second
	// rejectionDelay is how long Send waits to learn that a receiver on the network is gone.
	rejectionDelay = 10 * time.Millisecond
)

// Conn is a connection to a receiver. It is not safe for concurrent use.
type Conn struct {
	conn   net.Conn
	encode encoder
	buffer []byte
}

// Dial connects to the target's receiver.
func Dial(ctx context.Context, t driver.LogTarget) (*Conn, error) {
	s, err := parseOptions(t.Type, t.Options)
	if err != nil {
		return nil, err
	}
	conn, err := s.dial(ctx)
	if err != nil {
		return nil, err
	}
	if t.Type == Journald {
		return &Conn{conn: conn, encode: journalEncoder(t)}, nil
	}
	hostname, _ := os.Hostname() // "" is sent as "-"
	return &Conn{conn: conn, encode: syslogEncoder(t, s, hostname, os.Getpid())}, nil
}

func (s settings) dial(ctx context.Context) (net.Conn, error) {
	dialer := net.Dialer{Timeout: dialTimeout}
	switch s.endpoint.scheme {
	case "":
		conn, err := dialer.DialContext(ctx, "unixgram", s.endpoint.address)
		if errors.Is(err, syscall.EPROTOTYPE) {
			return dialer.DialContext(ctx, "unix", s.endpoint.address)
		}
		return conn, err
	case "tcp+tls":
		config, err := s.tlsConfig()
		if err != nil {
			return nil, err
		}
		return (&tls.Dialer{NetDialer: &dialer, Config: config}).DialContext(ctx, "tcp", s.endpoint.address)
	}
	return dialer.DialContext(ctx, s.endpoint.scheme, s.endpoint.address)
}

// tlsConfig reads the files for each connection, so renewed certificates need no restart.
func (s settings) tlsConfig() (*tls.Config, error) {
	config := &tls.Config{InsecureSkipVerify: s.skipVerify}
	if s.caFile != "" {
		text, err := os.ReadFile(s.caFile)
		if err != nil {
			return nil, fmt.Errorf("read syslog-tls-ca-cert: %w", err)
		}
		if config.RootCAs = x509.NewCertPool(); !config.RootCAs.AppendCertsFromPEM(text) {
			return nil, fmt.Errorf("read syslog-tls-ca-cert: %s has no PEM certificate", s.caFile)
		}
	}
	if s.certFile != "" || s.keyFile != "" {
		pair, err := tls.LoadX509KeyPair(s.certFile, s.keyFile)
		if err != nil {
			return nil, fmt.Errorf("read syslog-tls-cert and syslog-tls-key: %w", err)
		}
		config.Certificates = []tls.Certificate{pair}
	}
	return config, nil
}

// Send sends the lines, and returns how many need not be sent again. It blocks while the receiver does
// not read, until ctx is done. After an error, the connection must be closed.
func (c *Conn) Send(ctx context.Context, lines []Line) (int, error) {
	defer context.AfterFunc(ctx, func() { c.conn.SetWriteDeadline(time.Unix(1, 0)) })()
	isLocal := c.conn.LocalAddr().Network() == "unixgram"
	for i, line := range lines {
		c.buffer = c.encode(c.buffer[:0], line)
		if _, err := c.conn.Write(c.buffer); err != nil && isLocal {
			return i, err
		} else if err != nil {
			return 0, err
		}
	}
	if !isLocal {
		if err := c.checkOpen(); err != nil {
			return 0, err
		}
	}
	return len(lines), nil
}

// checkOpen returns an error if the receiver has closed the connection or refused a datagram. Syslog has
// no acknowledgments, and the first write after either succeeds.
func (c *Conn) checkOpen() error {
	c.conn.SetReadDeadline(time.Now().Add(rejectionDelay))
	_, err := c.conn.Read(make([]byte, 512))
	switch {
	case errors.Is(err, os.ErrDeadlineExceeded):
		return nil
	case errors.Is(err, io.EOF):
		return errors.New("the receiver closed the connection")
	}
	return err
}

// Close closes the connection.
func (c *Conn) Close() { c.conn.Close() }
