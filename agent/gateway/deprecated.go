package gateway

// Drop is the former name of [DropPrivileges].
//
// Deprecated: Use [DropPrivileges].
func Drop() error {
	return DropPrivileges()
}
