// Package emulated runs the kernel-dependent tests in QEMU, on Debian's kernel with only cgroup v2,
// as on most current hosts.
//
// The guest has only a loopback interface, and a disk with just what its tests need. Its first
// process is the program in init. Without KVM everything is about ten times slower, so `make
// test-all` runs a short suite. To run all steps, or one:
//
//	make emulated
//	make emulated FLAGS='-run /raw_exec'
package emulated
