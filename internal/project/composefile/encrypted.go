// This file finds the files and values of a project that are still encrypted with SOPS.

package composefile

import (
	"bytes"
	"cmp"
	"errors"
	"io"
	"maps"
	"os"
	"slices"
	"strings"

	"github.com/compose-spec/compose-go/v2/cli"
	"github.com/compose-spec/compose-go/v2/types"

	"github.com/cluster/cluster/internal/project/projectdir"
	"github.com/cluster/cluster/internal/text/sops"
	"github.com/cluster/cluster/jobspec/compose"
)

func encryptedText(subject string) string {
	return subject + " is still encrypted with SOPS: " + sops.Remedy
}

// readIfEncrypted returns the start of a regular file that is encrypted, or nil.
func readIfEncrypted(file string) []byte {
	if info, err := os.Stat(file); err != nil || !info.Mode().IsRegular() {
		return nil
	}
	f, err := os.Open(file)
	if err != nil {
		return nil // the step that needs the file reports that
	}
	defer f.Close()
	if text, _ := io.ReadAll(io.LimitReader(f, 4*projectdir.MaxFileSize)); sops.IsFile(text) {
		return text
	}
	return nil
}

// encryptedEnvFile returns a file for interpolation whose ciphertext is in effect, or "". After
// `sops exec-env`, the environment overrides all of it.
func encryptedEnvFile(o *cli.ProjectOptions) string {
	for _, file := range o.EnvFiles {
		text := readIfEncrypted(file)
		for name, value := range o.Environment {
			if text != nil && !strings.HasPrefix(name, "sops_") && sops.IsValue(value) && bytes.Contains(text, []byte(value)) {
				return displayName(file)
			}
		}
	}
	return ""
}

// findEncrypted adds a problem for each enabled service that would get ciphertext.
func (p *Project) findEncrypted() {
	if p.encryptedEnv != "" {
		p.Problems = append(p.Problems, compose.Problem{Text: encryptedText(p.encryptedEnv), Fatal: true})
		return
	}
	for _, name := range p.ServiceNames() {
		s := p.Services[name]
		report := func(subject string, key ...string) {
			p.Problems = append(p.Problems, compose.Problem{Key: append([]string{"services", name}, key...), Text: encryptedText(subject), Fatal: true})
		}
		files := ServiceFiles(p.Project, s)
		for _, file := range slices.Sorted(maps.Keys(files)) {
			content, isStored := p.storedMounts[file]
			if sops.IsFile([]byte(content)) || !isStored && readIfEncrypted((&projectdir.Files{Dir: p.WorkingDir}).Path(file)) != nil {
				report(file, files[file]...)
			}
		}
		if key, variable := encryptedValue(s); key != "" {
			report("the value of "+cmp.Or(variable, key), strings.Fields(key+" "+variable)...)
		}
		for _, use := range s.Secrets {
			if variable := p.Secrets[use.Source].Environment; variable != "" && sops.InValue(p.Environment[variable]) {
				report("the value of "+variable, "secrets", use.Source)
			}
		}
	}
}

// ServiceFiles returns the local paths that a service of a loaded project gets as they are, with the key of
// the service that names each.
func ServiceFiles(p *types.Project, s types.ServiceConfig) map[string][]string {
	files := map[string][]string{}
	for _, use := range s.Secrets {
		files[p.Secrets[use.Source].File] = []string{"secrets", use.Source}
	}
	for _, use := range s.Configs {
		files[p.Configs[use.Source].File] = []string{"configs", use.Source}
	}
	for _, v := range s.Volumes {
		if isRelativeBind(v) {
			files[v.Source] = []string{"volumes", v.Target}
		}
	}
	if s.Build != nil {
		for _, use := range s.Build.Secrets {
			files[p.Secrets[use.Source].File] = []string{"build", "secrets"}
		}
	}
	delete(files, "")
	return files
}

// encryptedValue returns the service's first key that has ciphertext, and the variable in it, if any.
func encryptedValue(s types.ServiceConfig) (key, variable string) {
	sections := map[string]types.MappingWithEquals{"environment": s.Environment, "labels": types.Mapping(s.Labels).ToMappingWithEquals()}
	if s.Build != nil {
		sections["build"] = s.Build.Args
	}
	for _, key := range slices.Sorted(maps.Keys(sections)) {
		for _, name := range slices.Sorted(maps.Keys(sections[key])) {
			if value := sections[key][name]; value != nil && sops.InValue(*value) {
				return key, name
			}
		}
	}
	if slices.ContainsFunc(slices.Concat(s.Command, s.Entrypoint), sops.InValue) {
		return "command", ""
	}
	return "", ""
}

// checkEnvFiles fails if one of a service's env_file entries is encrypted.
func checkEnvFiles(s types.ServiceConfig) error {
	for _, file := range s.EnvFiles {
		if readIfEncrypted(file.Path) != nil {
			return errors.New(encryptedText(displayName(file.Path)))
		}
	}
	return nil
}
