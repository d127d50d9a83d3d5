// Package status builds the responses of the agent's status routes: /v1/agent/self, members, health
// and cluster, and the agent's part of /v1/metrics.
package status
