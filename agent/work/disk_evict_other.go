//go:build !linux

package work

import "context"

// bytesUsedOn is nothing where no task is kept apart from its machine.
func bytesUsedOn(context.Context, string, []string) int64 { return 0 }

func sameFilesystem(string, string) bool { return true }
