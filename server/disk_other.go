//go:build !linux

package server

func freeSpace(string) (bytes uint64, known bool) { return 0, false }
