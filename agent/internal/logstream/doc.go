// Package logstream streams the agent's log to API clients, each at its own log level.
package logstream
