//go:build !linux

package work

import "context"

// bytesUsedOn returns 0: this platform has no isolated tasks.
func bytesUsedOn(context.Context, string, []string) int64 { return 0 }

func sameFilesystem(string, string) bool { return true }
