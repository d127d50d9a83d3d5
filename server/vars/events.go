// This file implements the mapping from metadata keys to variables, for the event stream.

package vars

import (
	"strings"

	"github.com/cluster/cluster/server/internal/metakey"
	"github.com/cluster/cluster/server/state"
)

// Named returns the variable that is stored under a metadata key. ok is false for other keys.
func Named(fact state.ChangedMetaKey) (namespace, path string, ok bool) {
	rest, ok := strings.CutPrefix(string(fact), metakey.VariablePrefix)
	if !ok {
		return "", "", false
	}
	return strings.Cut(rest, "/")
}
