//go:build !linux

// This file has the file system stubs for other platforms.

package image

import "os"

func ownerOf(os.FileInfo) (uid, gid int, ok bool) { return 0, 0, false }

func diskSpace(string) (left, all uint64) { return 0, 0 }

func syncFS(string) error { return nil }

func isWhiteout(os.FileInfo) bool { return false }

func isOpaque(*os.Root, string) bool { return false }

func diskShare(info os.FileInfo) int64 { return info.Size() }
