// Package sshsetup installs and starts an agent on a host, for `cluster init` and `cluster node add`.
//
// It runs the user's own ssh once per host, with the remote command "sh", which every login shell
// can run. Scripts, files, tokens and the sudo password then travel on standard input, so they
// appear on no command line, and the user authenticates only once.
//
// A setup has three steps. [Host.Prepare] gathers facts, decides what to do and tests the result in
// a temporary directory. [Host.Start] installs the files and starts the agent. [Host.Finish] waits
// until it is healthy. Each step depends only on the host's state, so an interrupted setup
// continues when it is run again.
package sshsetup
