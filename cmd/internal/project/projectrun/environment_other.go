//go:build !linux

// This file is for the systems on which no node runs.

package projectrun

func hideEnvironment() error { return nil }
