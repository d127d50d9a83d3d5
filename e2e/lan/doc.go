// Package lan simulates a network of hosts for tests, with packet loss, delay, partitions and
// blocked ports. Each host is a network namespace, connected to a switch in this process, because
// not every kernel has netem. The interfaces are TAP devices instead of veth pairs with packet
// sockets: frames arrive whole and with checksums, and the devices disappear with the process.
//
// Conditions apply per direction: to a host's outbound traffic, to its inbound traffic, and to the
// link from one host to another. A packet is subject to all three, and the greatest loss and delay
// apply. ARP and IPv6 neighbour discovery can be cut, but are never lost or delayed: losing such a
// rare request would hide what a test is about.
//
// A host that is powered off sends nothing more. Its interface is removed first, then its processes
// are killed, and then its namespace is replaced, so that the kernel forgets its connections.
// Killing only the processes would send every peer a FIN.
//
// The namespaces can be entered under /run/cluster-lan while the LAN is open. Open removes the
// namespaces and processes that a killed test has left there.
package lan
