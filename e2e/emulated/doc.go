// Package emulated runs the kernel-dependent tests in QEMU, on Debian's kernel with only cgroup v2,
// as on most current hosts.
//
// The guest has only a loopback interface, and a disk with just what its tests need. Without KVM
// everything is about ten times slower, so the default is a short suite. To run all steps, or one:
//
//	make emulated
//	make emulated RUN=/raw_exec
package emulated
