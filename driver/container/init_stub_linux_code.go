//go:build linux && (amd64 || arm64 || arm)

package container

// initStub runs between the fork and the task's program. It is a few assembly instructions that
// interpret a list of system calls generated for this start. Because it contains nothing else, it
// starts immediately, exposes nothing of ours to the container, and uses almost no memory as the
// container's init. It is executed from a sealed memfd.
//
//lint:ignore U1000 stubCode leads to it
func initStub()

// stubCode points to the machine code of initStub.
var stubCode *[stubSize]byte
