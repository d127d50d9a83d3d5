//go:build !linux

package subpath

import "errors"

// Pin returns an error, because it requires Linux.
func Pin(pins, volume, subpath string) (string, error) { return "", errors.New("it requires Linux") }

// Unpin does nothing.
func Unpin(string) error { return nil }

// UnpinAll does nothing.
func UnpinAll(string) error { return nil }
