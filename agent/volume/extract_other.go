//go:build !linux

package volume

import "os"

const onlyDirectory = 0

// openForRewrite returns nil, so files are replaced. No task mounts them on other platforms.
func openForRewrite(*os.Root, string) *os.File { return nil }
