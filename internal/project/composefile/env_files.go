// This file reads the env_file and label_file entries of services.

package composefile

import (
	"cmp"
	"fmt"
	"io"
	"slices"
	"strings"
	"unicode"

	"github.com/compose-spec/compose-go/v2/dotenv"
	"github.com/compose-spec/compose-go/v2/types"

	"github.com/cluster/cluster/jobspec/compose"
)

// readServiceFiles adds the files' values to the named services. A file that cannot be read is a
// problem of its service only, so that commands for other services work.
func (p *Project) readServiceFiles(names []string) {
	dotenv.RegisterFormat("raw", parseRawEnv) // under logMu
	if p.envFiles == nil {
		p.envFiles = map[string][]types.EnvFile{}
	}
	for _, name := range names {
		key := "env_file"
		p.envFiles[name] = slices.DeleteFunc(slices.Clone(p.Services[name].EnvFiles), func(f types.EnvFile) bool { return strings.HasPrefix(f.Format, storedFormat) })
		one, err := types.Project{Environment: p.Environment, Services: types.Services{name: p.Services[name]}}.WithServicesEnvironmentResolved(true)
		if err = cmp.Or(checkEnvFiles(p.Services[name]), err); err == nil {
			key = "label_file"
			one, err = one.WithServicesLabelsResolved(false)
		}
		if err != nil {
			p.Problems = append(p.Problems, compose.Problem{Key: []string{"services", name, key}, Text: err.Error(), Fatal: true, Cause: err})
			continue
		}
		p.Services[name] = one.Services[name]
	}
}

// EnvFiles returns the local env files of an enabled service, which loading has merged into its environment.
func (p *Project) EnvFiles(service string) []types.EnvFile { return p.envFiles[service] }

// parseRawEnv reads the format of `docker run --env-file`, which has no quoting or interpolation. A
// name without a value takes that of the environment.
func parseRawEnv(r io.Reader, file string, values map[string]string, lookup func(string) (string, bool)) error {
	text, err := io.ReadAll(r)
	if err != nil {
		return err
	}
	for i, line := range strings.Split(strings.TrimPrefix(string(text), "\ufeff"), "\n") {
		line = strings.TrimLeftFunc(strings.TrimSuffix(line, "\r"), unicode.IsSpace)
		if line == "" || line[0] == '#' {
			continue
		}
		name, value, set := strings.Cut(line, "=")
		if name == "" || strings.ContainsAny(name, " \t\x00") {
			return fmt.Errorf("%s:%d: expected NAME=VALUE, without spaces in the name", file, i+1)
		}
		if !set {
			value, set = lookup(name)
		}
		if set {
			values[name] = value
		}
	}
	return nil
}
