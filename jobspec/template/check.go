package template

import (
	"context"
	"fmt"

	"github.com/cluster/cluster/cluster"
)

// SecretPath returns the variable path that corresponds to a Vault path, for the secret blocks of
// jobs written for Vault.
func SecretPath(text string) (string, error) {
	path, onDemand, err := new(renderer).secretPath(text)
	if err == nil && onDemand {
		err = fmt.Errorf("secret %q: Vault's dynamic secrets are not supported: store a static value in a variable and read that path", text)
	}
	return path, err
}

// Check returns the errors that do not depend on a template's inputs: syntax errors and calls of
// unavailable functions.
func Check(t Template) error {
	p, err := parseTemplate(t)
	if err != nil {
		return err
	}
	for _, call := range p.calls {
		if advice := deniedFunctions[call.name]; advice != "" {
			return fmt.Errorf("%s is not available in templates: %s", call.name, advice)
		}
	}
	r := &renderer{ctx: context.Background(), parsed: p, requested: map[cluster.Lookup]bool{}}
	_, err = r.compile(t)
	return err
}
