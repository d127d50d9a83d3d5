// This file passes listening sockets from one agent process to the next.

package supervise

import (
	"context"
	"net"
	"os"
)

// envInheritedSockets lists the previous agent's sockets for the next one, as lines of "FD NAME".
const envInheritedSockets = "CLUSTER_HELD_SOCKETS"

// InheritedSocket is a socket of the agent that the supervisor keeps open for the next agent.
// Connections and packets queue up in between.
type InheritedSocket struct {
	Name string // identifies it to the next agent; need not be unique
	FD   int    // in the agent
}

// holdRequest lists all sockets of a process that the supervisor should hold.
type holdRequest struct {
	PID int
	All []InheritedSocket
}

// Hold replaces the set of this process's sockets that the supervisor holds. It succeeds if the
// supervisor does not support this; the next agent then opens new sockets.
func (c *Client) Hold(ctx context.Context, all []InheritedSocket) error {
	if !c.hello.Holds {
		return nil
	}
	_, err := c.call(ctx, request{Verb: verbHold, Held: &holdRequest{os.Getpid(), all}})
	return err
}

// Sockets holds the sockets inherited from the previous agent, by name.
type Sockets map[string][]*os.File

// Listener removes and returns a listening socket, or nil if there is none with that name.
func (s Sockets) Listener(name string) net.Listener {
	f := s.take(name)
	if f == nil {
		return nil
	}
	defer f.Close()
	l, err := net.FileListener(f)
	if err != nil {
		return nil
	}
	return l
}

// Packets removes and returns the packet sockets with that name.
func (s Sockets) Packets(name string) (all []net.PacketConn) {
	for f := s.take(name); f != nil; f = s.take(name) {
		if conn, err := net.FilePacketConn(f); err == nil {
			all = append(all, conn)
		}
		f.Close()
	}
	return all
}

func (s Sockets) take(name string) *os.File {
	if len(s[name]) == 0 {
		return nil
	}
	f := s[name][0]
	s[name] = s[name][1:]
	return f
}
