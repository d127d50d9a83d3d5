package template

// World is the former name of [Environment].
//
// Deprecated: Use [Environment].
type World = Environment

// HowToPut is the former name of [PutCommand].
//
// Deprecated: Use [PutCommand].
func HowToPut(namespace, path string, items ...string) string {
	return PutCommand(namespace, path, items...)
}
