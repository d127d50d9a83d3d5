//go:build !unix

package allocfs

// NonBlocking is 0 on systems without FIFOs.
const NonBlocking = 0
