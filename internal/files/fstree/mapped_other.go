//go:build !linux

package fstree

import "os"

// TracksMappedWrites reports false: no file system is known to update ctime for writes through mmap.
func TracksMappedWrites(*os.File) bool { return false }

// TrackNextWrite reports false, like TracksMappedWrites.
func TrackNextWrite(*os.File) bool { return false }

// RefreshAttributes does nothing.
func RefreshAttributes(string) error { return nil }
