// Package emulated runs what depends on the kernel on another one than this machine has: Debian's, in an emulated machine with the unified hierarchy of control
// groups alone, as most machines have it today.
//
// The emulated machine has no network but its own loopback, and a disk with nothing on it but what its tests need. Its first process is the program in init. Where
// the processor's help is there it is used; without, everything takes ten times as long as elsewhere, so `make test-all` runs a short suite. All steps, or
// one of them:
//
//	make emulated
//	make emulated FLAGS='-run /raw_exec'
package emulated
