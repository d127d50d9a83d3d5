// Package metrics builds the metrics that /v1/metrics serves for jobs, Raft, the client and the Go
// runtime. They have Nomad's names, labels and units where Nomad has the metric, so that existing
// dashboards and alert rules work. The others start with cluster_.
package metrics
