// Package projects implements the servers' part of projects: their settings, runs and history, the
// permissions of a run, and the leader's loop that polls repositories and registries.
//
// Servers never read a project's files. A run does that in a container (see package syncjob), and reports
// its result. Everything that decides about runs is in the state, so a new leader continues them. Only the
// poll timers are in memory, and a poll that finds nothing new writes nothing.
package projects
