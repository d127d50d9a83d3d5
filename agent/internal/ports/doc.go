// Package ports opens the agent's TCP ports with errors that say how to fix a conflict, and checks
// for `agent -check` whether the ports are free.
package ports
