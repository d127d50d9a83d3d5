// Package template forwards to the template renderer's new location.
//
// Deprecated: Use [github.com/cluster/cluster/jobspec/template].
package template

import (
	"context"

	"github.com/cluster/cluster/jobspec/template"
)

// The types are aliases of those in jobspec/template.
type (
	Missing  = template.Missing
	Result   = template.Result
	Template = template.Template
	World    = template.Environment
)

// Check calls [template.Check].
func Check(t Template) error { return template.Check(t) }

// HowToPut calls [template.PutCommand].
func HowToPut(namespace, path string, items ...string) string {
	return template.PutCommand(namespace, path, items...)
}

// Render calls [template.Render].
func Render(ctx context.Context, t Template, w World) (Result, error) {
	return template.Render(ctx, t, w)
}

// SecretPath calls [template.SecretPath].
func SecretPath(text string) (string, error) { return template.SecretPath(text) }
