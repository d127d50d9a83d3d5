// Package agent runs a cluster node. It is the wiring: it opens the components, connects them, runs
// them in order, and handles joining and leaving. The features are in the packages below this one,
// and none of them imports it.
//
// [Run] implements `cluster agent`. The process that the user starts becomes the supervisor of the
// host's tasks (package supervise), and runs the same command line again as the agent. The agent
// can therefore crash, restart or be upgraded while tasks keep running. Under systemd, the
// supervisor and the agent are separate services. `agent -check` starts nothing and only reports
// whether an agent could start.
//
// # Start-up
//
// Each component depends on the earlier ones, and nothing runs until all are open:
//
//  1. the data directory, the task drivers, and joining the cluster with a token
//  2. the API listeners and self-upgrade
//  3. the node's identity
//  4. the peer directory, the RPC port and the advertised addresses
//  5. the check for a duplicate node ID, before any other node hears of this one
//  6. gossip
//  7. the server and its join port, or on other nodes a proxy to the servers
//  8. the client, with allocation networks and image distribution
//  9. DNS
//
// # Shutdown
//
// The client stops first, because it uses the server. The server and the API listeners follow. The
// RPC port and gossip stop last, because other nodes learn of the shutdown through them.
package agent
