// Package vm boots Debian's stock kernel in QEMU for tests. A [Step] runs one command in a guest
// without an init system. A [Host] is a complete Debian system that can be rebooted. A [LANHost]
// is such a system on a simulated LAN, with disks that can fail; it can also run User-mode Linux.
//
// No guest has a network connection to the test's host or beyond. Scripts in .ci download and
// cache the kernels and disks. The test flag -kvm enables hardware acceleration.
package vm
