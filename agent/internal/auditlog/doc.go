// Package auditlog exports the cluster's audit log to a file on a server.
package auditlog
