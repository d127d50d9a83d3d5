//go:build !unix

package filetree

import "io/fs"

// modeAndOwner returns root and mode 0755, because Windows has no numeric owners and does not mark
// scripts as executable.
func modeAndOwner(fs.FileInfo) (mode int64, uid, gid int) { return 0o755, 0, 0 }
