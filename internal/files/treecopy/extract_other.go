//go:build !linux

package treecopy

import "os"

// OnlyDirectory is not available on this platform.
const OnlyDirectory = 0

// openForRewrite returns nil, so files are replaced. No task mounts them on other platforms.
func (e *Extractor) openForRewrite(string) *os.File { return nil }
