// This file finds the variables that a template might read in branches that did not run.

package template

import (
	"slices"
	"text/template"
	"text/template/parse"

	"github.com/cluster/cluster/cluster"
)

// variableReads are the functions whose first argument is the path of a variable, or a prefix.
var variableReads = []string{"nomadVar", "nomadVarExists", "nomadVarList", "nomadVarListSafe", "secret", "secrets", "pkiCert",
	"key", "keyExists", "keyOrDefault", "ls", "safeLs", "tree", "safeTree"}

// computesPath reports whether a command of the pipeline reads a variable by a path that is not a
// string constant.
func computesPath(p *parse.PipeNode) bool {
	for i, c := range p.Cmds {
		if f, ok := c.Args[0].(*parse.IdentifierNode); !ok || !slices.Contains(variableReads, f.Ident) {
			continue
		}
		if len(c.Args) == 1 && i == 0 {
			continue // it has no path
		}
		path := p.Cmds[max(i-1, 0)].Args[0] // as in "shop/db" | nomadVar
		if len(c.Args) > 1 {
			path = c.Args[1]
		}
		if _, constant := path.(*parse.StringNode); !constant {
			return true
		}
	}
	return false
}

// unreached returns Result.Unreached after a render.
func (r *renderer) unreached(compiled *template.Template) []cluster.Lookup {
	if !r.environment.Inspect {
		return nil
	}
	reached := len(r.lookups)
	r.probe(compiled)
	return r.lookups[reached:]
}
