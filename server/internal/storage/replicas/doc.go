// Package replicas is the servers' policy for replicated volumes: where replicas go, and when to fail
// over, switch over and rebuild. It is pure. Each function reads a state snapshot and returns changed
// copies of volumes, which [Command] turns into one compare-and-set.
//
// The policy only makes requests. Package arbiter decides whether a node may carry them out, so a
// wrong or late decision here costs availability, never data.
package replicas
