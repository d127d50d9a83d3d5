//go:build !linux

package work

import "errors"

func allowUsers(string, []int) error { return errors.ErrUnsupported }
