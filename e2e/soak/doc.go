// Package soak tests a cluster through months of simulated time: `make soak`. Three real agents get
// random CLI commands, which overlap and are interrupted, while hosts fail and clocks are stepped.
//
// # Rounds
//
// A round runs several lanes at once: one for each application (a Compose project, Kubernetes
// manifests, a job file and a Git project), a shared one for volumes, nodes, images and keys, and
// one for stored backups, which a schedule also makes and tests. In some rounds a fault strikes. A
// command that is neither interrupted nor disturbed must succeed.
// After the round, the test repeats each application's last command if that has failed, as the
// manual advises, and then waits for the invariants. At the end it removes everything, and looks
// for leftovers.
//
// The seed fixes the choices, but not how the processes interleave. An odd seed runs three servers,
// and an even one a server and two clients. A failure prints the seed and the latest commands.
// bin/soak has all commands with their output, the agents' logs and, after a failure, the cluster's
// objects and the tasks' errors.
//
// # Predicted power cuts
//
// Between rounds, when the invariants hold, the test requests the impact of a random node and cuts its
// power. While the host is off, it compares the prediction with the process table and with what the
// other ingresses serve. -soak.cuts sets their number; see impact_test.go.
//
// # Extending it
//
//   - An operation is a row of operations, in operations_test.go. Its function runs commands with
//     step.run. One that changes an application first updates the model, and then calls app.attempt
//     or app.enter, so that it is repeated after a failure.
//   - A fault is a row of faults, in faults_test.go. Its function injects and ends it.
//   - An invariant is a row of invariants, or of historyRules if waiting cannot help, in
//     invariants_test.go.
//   - An application is an entry of newApps, in apps_test.go.
//
// To try a new row, select it with -soak.only; -soak.skip leaves rows out. To see it fail, build the product from a work tree
// without the fix, with -soak.tree.
//
// # Clocks
//
// The product is built with an overlay that adds testdata/clock to its main package, on amd64 only.
// That adds an offset to each reading of the wall clock. The offset is an extended attribute of the
// binary, of which each host has a copy, so a step reaches the host's agent, helpers and CLI at once.
//
// The monotonic clock, file times and tasks keep the real time. So the test cannot find what only a
// timer of hours does, and it replaces the leader after a step to start the periodic work.
package soak
