//go:build !linux

// This file has the stubs for platforms without namespaces.

package container

import "errors"

// MountsSupported returns an error, because mount namespaces require Linux.
func MountsSupported() error {
	return errors.New("volumes for tasks outside containers are supported only on Linux")
}

// NetworksSupported returns an error, because network namespaces require Linux.
func NetworksSupported() error {
	return errors.New("network namespaces are supported only on Linux")
}

// Supported returns an error, because containers require Linux.
func Supported() error {
	return errors.New("containers are supported only on Linux")
}

// CheckStart returns an error, because containers require Linux.
func CheckStart() error { return Supported() }

// CheckOverlay returns an error, because containers require Linux.
func CheckOverlay(string) error { return Supported() }

// Populate returns an error, because containers require Linux.
func Populate(string, func(staging string) (bool, error)) (bool, error) { return false, Supported() }
