package supervise

import (
	"context"
	"net"
	"os"
)

// envInheritedSockets tells the agent which sockets the one before it has left: "NUMBER NAME" in lines.
const envInheritedSockets = "CLUSTER_HELD_SOCKETS"

// Held is a socket of the agent that the supervisor holds open for the next one: what is sent there meanwhile waits.
type Held struct {
	Name string // by which the next agent finds it; several may have one
	FD   int    // the agent's
}

// holdRequest says of which process sockets are to be held: all that it has for the next, and no others.
type holdRequest struct {
	PID int
	All []Held
}

// Hold has the supervisor hold these sockets of this process, and no others. One that cannot do that is none that fails: the next agent opens them anew.
func (c *Client) Hold(ctx context.Context, all []Held) error {
	if !c.hello.Holds {
		return nil
	}
	_, err := c.call(ctx, request{Verb: verbHold, Held: &holdRequest{os.Getpid(), all}})
	return err
}

// Sockets are those that the agent before this one has left, by name.
type Sockets map[string][]*os.File

// Listener takes a socket that accepts connections, nil if there is none of that name.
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

// Packets takes the sockets of that name that receive packets.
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
