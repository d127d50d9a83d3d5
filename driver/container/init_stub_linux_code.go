//go:build linux && (amd64 || arm64 || arm)

package container

// stage is the program between a fork and a task's own: a few lines for the processor, and a list of system calls that was made for this one start. It has
// nothing else in it, so that it begins at once, what runs in a box can find nothing of ours there, and, where it stays as the box's init, it takes no memory.
// It is executed from memory, which nobody can write to.
//
//lint:ignore U1000 stubCode leads to it
func initStub()

// stubCode is where stage is.
var stubCode *[stubSize]byte
