package tunnel

// Rehearse is the former name of [DryRun].
//
// Deprecated: Use [DryRun].
func Rehearse() (kernel bool, err error) {
	return DryRun()
}

// Free is the former name of [CheckPortFree].
//
// Deprecated: Use [CheckPortFree].
func Free(port uint16) error {
	return CheckPortFree(port)
}
