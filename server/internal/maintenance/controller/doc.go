// Package controller is the leader's part of node maintenance and rolling reboots.
//
// A request only writes a record (package maintenance). The leader's loop then observes the state and
// the hosts, and lets the pure function decide advance the records and name what is missing. A new
// leader therefore continues a reboot from the state alone.
//
// # The path of a maintenance
//
//  1. Draining. The node gets a drain without a deadline, which moves allocations, the virtual IP and
//     the primaries of replicated volumes (see scheduler/maintenance.go). A leader hands over.
//  2. Ready, once nothing more can move. In a rolling reboot the phase is rebooting instead, and the
//     leader asks the agent to reboot the host.
//  3. Recovering, once the host reports another boot ID or a user ends the maintenance. The drain is
//     canceled, and the displaced allocations return.
//  4. The record is deleted when the server, the services and the replicas have recovered.
//
// Until the record has expired, notifications about the node wait, and its replicas are not rebuilt.
// Expiry fails a rolling reboot, but does not end the maintenance of a host that has not returned.
package controller
