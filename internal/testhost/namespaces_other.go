//go:build !linux

package testhost

import "errors"

// CheckNamespaces fails, because only Linux has namespaces.
func CheckNamespaces() error { return errors.ErrUnsupported }
