package vars

// Safe is the former name of [Sealer].
//
// Deprecated: Use [Sealer].
type Safe = Sealer

// Resists is the former name of [Record.Conflicts].
//
// Deprecated: Use [Record.Conflicts].
func (r *Record) Resists(check *uint64, lock string) bool {
	return r.Conflicts(check, lock)
}
