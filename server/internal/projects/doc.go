// Package projects implements the servers' part of projects: their settings, runs and history, the
// permissions of a run, and the leader's loop that polls repositories and registries.
//
// Servers never read a project's files. A run does that in a container (see package syncjob), and reports
// its result. Everything that decides about runs is in the state, so a new leader continues them. Only the
// poll timers are in memory, and a poll that finds nothing new writes nothing.
//
// # The path of a Git push
//
//  1. A timer or a webhook makes the leader ask a node for the repository's commit
//     (server/internal/projects). The node speaks Git's protocol itself (agent/artifact). Only a
//     new commit, or a new error, is written to Raft.
//  2. nextStep compares the commit, the settings and the values with those of the last run. It
//     queues a run, and registers its batch job (internal/project/syncjob). A new leader continues
//     from that record.
//  3. The node (agent/internal/projectdriver) fetches the commit, unless it has just done so with
//     the same credentials. It starts this binary in a container with only the checkout and the
//     task API socket.
//  4. There, cmd/internal/project/projectrun runs the deployment engine, unless the files
//     are those of a failure or a rollback (see heldInputs). The servers accept its
//     workload identity with the owner's permissions, on the routes whose endpoint in server/web
//     sets run, and for what projects.Guard allows.
//  5. After a failure, the run reverts the jobs to their earlier versions. Its report ends the run
//     and invalidates its token. The leader adds a revision after a success, and purges the job.
package projects
