//go:build !linux

package jail

import "errors"

func fileGID(string) (int, error) { return 0, errors.ErrUnsupported }
