//go:build !linux

package docker

// On other systems, the engine runs in a virtual machine with its own file sharing.

func engineRoot(string) string { return "" }

func differsUnderRoot(_, _ string) bool { return false }
