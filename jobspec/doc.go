// Package jobspec parses HCL job files into a cluster.Job.
//
// It reads HCL2 in the native and the JSON syntax. The decoder follows the `hcl` tags of the types
// in package cluster and produces the job's JSON, which cluster.DecodeJob completes. Defaults are
// defined only there. A map from paths in the job to source ranges gives every problem a line
// number, wherever the problem is detected.
//
// # Invariants
//
//   - References that only a node can resolve, such as ${attr.kernel.name} or ${NOMAD_TASK_DIR},
//     stay in the job as written (eval.go).
//   - No message shows a variable value that came from the environment (diagnostics.go).
//   - Nesting and evaluation are limited, because a few lines could otherwise exhaust any host
//     (nesting.go, budget.go).
package jobspec
