package figure

// Figure is the former name of [Sample].
//
// Deprecated: Use [Sample].
type Figure = Sample
