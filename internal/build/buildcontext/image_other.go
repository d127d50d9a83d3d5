//go:build !linux

package buildcontext

import (
	"errors"
	"io/fs"
)

func (t *Tree) addImageMetadata(*File, fs.FileInfo) error {
	return errors.New("images can be read only on Linux")
}
