//go:build !linux

package allocfs

import "context"

// BytesUsedOn returns 0: this platform has no isolated tasks.
func BytesUsedOn(context.Context, string, []string) int64 { return 0 }

// SameFilesystem always reports true on this platform.
func SameFilesystem(string, string) bool { return true }
