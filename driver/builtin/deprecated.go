package builtin

// Elsewhere is the former name of [Driver.SetEngineVolumes].
//
// Deprecated: Use [Driver.SetEngineVolumes].
func (d *Driver) Elsewhere(names map[string]string) error {
	return d.SetEngineVolumes(names)
}
