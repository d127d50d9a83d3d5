//go:build !linux

package allocfs

import "errors"

func allowUsers(string, []int) error { return errors.ErrUnsupported }
