// Package twins runs the same images and jobs on two agents, one with a Docker engine and one that runs containers itself, and compares all that a task and
// its owner can see of it.
//
//	images.go  images that differ as real ones do, in a registry of the test's own
//	cases.go   the table: what is run, what must come of it, and where the two differ on purpose
//	run.go     has an agent run the table, and collects what came of it
//	compare.go finds differences
//	probe/     the program in the images
//
// A difference is mended in driver/builtin or driver/container, or it stands in the table with its reason and in docs/guides/containers.md.
package parity
