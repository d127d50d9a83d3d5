package jobspec

import "encoding/json"

// Written is the former name of [ParseRaw].
//
// Deprecated: Use [ParseRaw].
func Written(c Config) (json.RawMessage, error) {
	return ParseRaw(c)
}

// Values is the former name of [MergeVariableFiles].
//
// Deprecated: Use [MergeVariableFiles].
func Values(files []File) string {
	return MergeVariableFiles(files)
}
