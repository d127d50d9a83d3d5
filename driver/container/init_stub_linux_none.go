//go:build linux && !amd64 && !arm64 && !arm

package container

// stubCode is nil because there is no init stub for this architecture.
var stubCode *[stubSize]byte
