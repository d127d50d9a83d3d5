//go:build !linux

package netlinktest

import "syscall"

// Deny calls f, because only Linux has netlink.
func Deny(_ Protocol, _ syscall.Errno, f func() error) error { return f() }
