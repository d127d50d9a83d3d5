//go:build !linux

package raftstore

func freeSpace(string) (bytes uint64, known bool) { return 0, false }
