// Package ingress is the reverse proxy and load balancer through which external clients reach
// services. It runs as a separate process and serves HTTP, HTTPS, TCP and UDP on the ports of its
// node.
//
// The process knows nothing about the cluster. The agent sends it the routing configuration
// ([RoutingConfig]) and its changes over a control socket, and it keeps serving that configuration
// while no agent runs. A route or backend that a new configuration omits gets no new requests, but
// finishes those in flight.
//
// Upgrades cause no downtime. The new process takes over the listening sockets and the last
// configuration from the old one, which then drains its connections.
package ingress
