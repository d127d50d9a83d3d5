package backup

// Place is the former name of [NodeAddress].
//
// Deprecated: Use [NodeAddress].
type Place = NodeAddress

// Recognised is the former name of [About.CAFingerprint].
//
// Deprecated: Use [About.CAFingerprint].
func (a *About) Recognised() []byte {
	return a.CAFingerprint()
}
