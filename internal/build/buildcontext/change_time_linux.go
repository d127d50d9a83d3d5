package buildcontext

import (
	"io/fs"
	"syscall"
	"time"
)

// changeTime returns when a file's content or metadata last changed, and whether that is known.
func changeTime(info fs.FileInfo) (time.Time, bool) {
	return time.Unix(info.Sys().(*syscall.Stat_t).Ctim.Unix()), true
}
