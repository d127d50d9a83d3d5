// Package cluster defines the shared types of the orchestrator (jobs, allocations, nodes,
// evaluations, deployments, services) and the pure rules about them. It imports only the standard
// library and three small libraries, and every other package uses its types. So new logic belongs in
// internal packages, and testdata/exports.txt lists each exported function, method and type.
//
// # The job specification
//
// The job types define the job specification. Their struct tags (see [Job]) drive the JSON decoder,
// the job file parser, the diff and the reference page, so a new field is one tagged line.
//
//   - Only [DecodeJob] applies defaults. Package jobspec converts job files to the same tree as
//     JSON.
//   - An unknown key is a warning, not an error ([UnknownFields]), because clients of other
//     versions send extra keys.
//   - Settings that are recognized but not supported are listed in one table (unsupported.go), for
//     job files and JSON alike. They are refused or warned about by name, unless their value has no
//     effect.
//   - Only drivers know the options in a task's config. A server or the CLI that validates a job
//     before placement asks the drivers of its own version.
package cluster
