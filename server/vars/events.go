package vars

import (
	"strings"

	"github.com/cluster/cluster/server/state"
)

// Named is the variable that a fact of the state is, false if it is none.
func Named(fact state.Fact) (namespace, path string, ok bool) {
	rest, ok := strings.CutPrefix(string(fact), variableKeyPrefix)
	if !ok {
		return "", "", false
	}
	return strings.Cut(rest, "/")
}
