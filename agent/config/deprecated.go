package config

// Bounds is the former name of [Artifacts.Limits].
//
// Deprecated: Use [Artifacts.Limits].
func (a *Artifacts) Bounds() (fetched, unpacked int64) {
	return a.Limits()
}

// RoleUnsaid is the former name of [RoleUnset].
//
// Deprecated: Use [RoleUnset].
const RoleUnsaid = RoleUnset
