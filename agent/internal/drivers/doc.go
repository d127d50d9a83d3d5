// Package drivers creates the node's task drivers and connects them to the supervisor. It selects
// the container engine, and migrates container volumes when the engine changes.
package drivers
