//go:build !linux

package artifact

import "os"

func syncFilesystem(*os.File) error { return nil }

func checkFreeSpace(*os.File) error { return nil }
