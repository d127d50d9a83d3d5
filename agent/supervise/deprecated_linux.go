package supervise

// LeftSockets is the former name of [InheritedSockets].
//
// Deprecated: Use [InheritedSockets].
func LeftSockets() Sockets {
	return InheritedSockets()
}

// Settle is the former name of [ReleaseMemory].
//
// Deprecated: Use [ReleaseMemory].
func Settle() {
	ReleaseMemory()
}

// Stands is the former name of [HasStandalone].
//
// Deprecated: Use [HasStandalone].
func Stands(dir string) bool {
	return HasStandalone(dir)
}
