// Package jobspec turns the text of a job file into a cluster.Job.
//
// It reads HCL2 in both syntaxes. The walk over a file follows the types of package cluster by their `hcl` tags and
// makes the JSON of the job, which cluster.DecodeJob completes: defaults are known there alone. A map from places in
// the job to places in the file lets every problem, whoever finds it, name its line.
//
// Where things are:
//
//	jobspec                        the way from a file to a job
//	walk, dynamic, value           blocks and attributes to JSON
//	eval, variables                expressions, variables and locals
//	functions, encoding, files …   what expressions may call
//	diagnostics, mistakes, kind    what is wrong, in words that help
//	warnings                       what is allowed and surprises
//	nesting, outline, meter        bounds: a few lines can ask for more than any machine has
//	bounded                        the same limits for HCL with another schema, such as ACL policies
//	literals                       long heredocs and strings, parsed in linear time
//	object, verbatim               files that describe a namespace, a volume or a variable
//	format, names                  for the commands that format files and keep variables
//
// # What holds
//
//   - References to names that only a node knows, such as ${attr.kernel.name} or ${NOMAD_TASK_DIR}, stay in the job as
//     they were written (eval.go).
//   - No message shows what the environment has for a variable (diagnostics.go).
package jobspec
