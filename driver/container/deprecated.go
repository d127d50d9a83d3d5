package container

// Place is the former name of [Isolation.HostPath].
//
// Deprecated: Use [Isolation.HostPath].
func (v Isolation) Place(name string) string {
	return v.HostPath(name)
}

// Box is the former name of [Spec].
//
// Deprecated: Use [Spec].
type Box = Spec

// Boxes is the former name of [Supported].
//
// Deprecated: Use [Supported].
func Boxes() error {
	return Supported()
}

// View is the former name of [Isolation].
//
// Deprecated: Use [Isolation].
type View = Isolation

// Able is the former name of [MountsSupported].
//
// Deprecated: Use [MountsSupported].
func Able() error {
	return MountsSupported()
}

// Joins is the former name of [NetworksSupported].
//
// Deprecated: Use [NetworksSupported].
func Joins() error {
	return NetworksSupported()
}

// Stacks is the former name of [CheckOverlay].
//
// Deprecated: Use [CheckOverlay].
func Stacks(dir string) error {
	return CheckOverlay(dir)
}

// MostProcesses is the former name of [DefaultPidsLimit].
//
// Deprecated: Use [DefaultPidsLimit].
func MostProcesses() (limit int64) {
	return DefaultPidsLimit()
}
