// Package planner implements the leader's scheduling loops: it processes evaluations, advances
// deployments and drains, launches periodic jobs, autoscales and collects garbage. All decisions
// are based on the replicated state. In-memory data only saves work, and can be lost.
package planner
