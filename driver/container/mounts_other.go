//go:build !linux

// This file has the stubs for platforms without namespaces.

package container

import "errors"

// Able returns an error, because mount namespaces require Linux.
func Able() error {
	return errors.New("volumes for tasks outside containers are supported only on Linux")
}

// Joins returns an error, because network namespaces require Linux.
func Joins() error {
	return errors.New("network namespaces are supported only on Linux")
}

// Boxes returns an error, because containers require Linux.
func Boxes() error {
	return errors.New("containers are supported only on Linux")
}

// Stacks returns an error, because containers require Linux.
func Stacks(string) error { return Boxes() }
