package template

import (
	"context"
	"fmt"

	"github.com/cluster/cluster/cluster"
)

// SecretPath is the path of the variable that stands for what Vault has at a path, for the secret blocks of jobs that were written for Vault.
func SecretPath(text string) (string, error) {
	path, onDemand, err := new(renderer).secretPath(text)
	if err == nil && onDemand {
		err = fmt.Errorf("secret %q: Vault's dynamic secrets are not supported: store a static value in a variable and read that path", text)
	}
	return path, err
}

// Check says what is wrong with a template whatever it reads: it does not parse, or calls what there is not.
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
