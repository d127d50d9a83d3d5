// Package metrics converts Raft statistics, client counters and the resource usage of the host and
// its tasks into the metrics that /v1/metrics serves.
package metrics
