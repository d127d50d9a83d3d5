// Package serverclient is the client's connection to the servers: node registration, heartbeats,
// allocation updates and volume migration.
package serverclient
