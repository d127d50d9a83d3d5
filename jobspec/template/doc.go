// Package template makes the text of a task's templates: text and what is known of the world in, text out. It waits for nothing, fetches
// nothing and writes nothing.
//
// The language is Go's text/template with the functions of the ecosystem's templates. What a template reads of the cluster is a
// cluster.Lookup. A render that lacks one has no text, but says everything that it asks for: whoever calls looks that up at once, and
// renders again.
//
//   - render.go is the way from text to text, tree.go what is looked at before anything runs
//   - call.go stands between the template and every function: it fits arguments, counts the work and keeps values out of errors
//   - reads.go has the functions that look something up, values.go what they give
//   - functions.go is the table of all others, sprig.go what is taken of that library
//   - errors.go says in words for people what went wrong
//
// A template comes from whoever may run a job, and is rendered in the agent, beside everything that runs on the node. So whatever it does
// is counted (limits.go): no template may take the agent's memory, its stack or its time.
package template
