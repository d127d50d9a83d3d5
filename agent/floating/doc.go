// Package floating has one address of a local network answer on one of several nodes, and on another within three seconds after that one was lost: for
// people whose router knows one address.
//
// Nodes agree on nothing and need no server: who has the address is what the network itself says. Each asks for the address as any machine does before it
// takes one (ARP, RFC 5227; neighbour discovery for IPv6), and the kernel of the node that has it answers, for as long as that machine lives. Where nobody
// answers for a while the next node takes it, says so to all, and from then on the network sends there.
//
//   - It stays where it is: a node that comes back asks, hears an answer, and leaves it there.
//   - A node that does not serve gives it up.
//   - A drained node keeps it until a node that serves has taken it over, so there is no gap.
//   - Two parts of a network that do not hear each other have one holder each, as each has its own clients. When they meet again both hear the other, and
//     the one with the lower hardware address keeps it.
//   - A machine that slept asks before it believes that it still has the address.
//   - Something else that uses the address neither gives way nor is fought with: the node gives up, says whose hardware address it is, and waits until that is silent.
//   - The address is lent to the interface for some seconds at a time. So it leaves a machine whose agent has died, and stays over an agent's restart.
//
// decide has all of this as values in, values out; frames are what goes over the wire; run_linux acts.
package floating
