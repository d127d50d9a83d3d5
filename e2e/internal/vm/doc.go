// Package vm boots Debian's stock kernel in QEMU for tests. A [Step] runs one command in a guest
// without an init system. A [Host] is a complete Debian system that can be rebooted.
//
// No guest has a network connection to the test's host or beyond. Scripts in .ci download and
// cache the kernels and disks. The test flag -kvm enables hardware acceleration.
package vm
