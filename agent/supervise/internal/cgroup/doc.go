// Package cgroup manages the cgroups of tasks: resource limits, device permissions, usage stats,
// and killing all processes of a task. It supports cgroup v1, v2 and hybrid hosts. It is empty on
// systems other than Linux.
package cgroup
