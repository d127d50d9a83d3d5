//go:build linux && !amd64 && !arm64 && !arm

package container

// stubCode is nil: nobody has written a stage for this processor.
var stubCode *[stubSize]byte
