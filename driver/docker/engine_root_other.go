//go:build !linux

package docker

// Engines of other systems run in a machine of their own, and share folders with this one by means of theirs.

func engineRoot(string) string { return "" }

func differsUnderRoot(_, _ string) bool { return false }
