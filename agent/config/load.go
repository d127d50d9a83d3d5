// This file loads configuration files and directories.

package config

import (
	"fmt"
	"io"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/jobspec"
)

// maxConfigSize limits the size of a configuration file, in bytes.
const maxConfigSize = 4 << 20

// Finish derives the settings that depend on others, and validates the configuration.
func (c *Agent) Finish() error {
	for _, setting := range c.addressFields() {
		*setting = trimBrackets(strings.TrimSpace(*setting))
	}
	if c.Server.Enabled == RoleUnset && c.Client.Enabled == RoleUnset {
		c.Server.Enabled, c.Client.Enabled = RoleOn, RoleOn
		c.RolesUnsaid = true
	}
	c.Bootstrap = c.Bootstrap || c.Server.BootstrapExpect == 1
	if c.DataDir != "" {
		absolute, err := filepath.Abs(c.DataDir)
		if err != nil {
			return fmt.Errorf("check configuration: data_dir is %.40q: %w: expected an absolute path", c.DataDir, err)
		}
		c.DataDir = absolute
	} else if !c.Dev {
		return fmt.Errorf("check configuration: data_dir has no default because no home directory is set: use -data-dir DIR")
	}
	return c.check()
}

// Load applies the given files and directories to c. The caller should show the warnings even if
// there is an error.
func (c *Agent) Load(paths []string) ([]Warning, error) {
	decoder := &configDecoder{drivers: c.Drivers}
	for _, path := range paths {
		files, err := configFiles(path)
		if err != nil {
			return decoder.warnings, err
		}
		for _, file := range files {
			text, err := readConfig(file)
			if err != nil {
				return decoder.warnings, err
			}
			if err := c.decode(decoder, file, text); err != nil {
				return decoder.warnings, err
			}
		}
	}
	return decoder.warnings, nil
}

func (c *Agent) decode(decoder *configDecoder, file string, text []byte) error {
	root, err := parseConfig(file, text)
	parsed := err == nil
	if parsed {
		err = decoder.decode(root, "", reflect.ValueOf(c).Elem())
	}
	if err == nil {
		return nil
	}
	switch kind := jobspec.Kind(text); {
	case kind == jobspec.KindJob:
		return fmt.Errorf("read configuration: %s is %s, not %s: use it with `cluster job run`", file, kind, jobspec.KindAgent)
	case kind != "" && kind != jobspec.KindAgent && (!parsed || kind != jobspec.KindYAML): // a valid file can look like YAML, because a colon may replace the equals sign
		return fmt.Errorf("read configuration: %s is %s, not %s: see `cluster agent -h` to run without a configuration file", file, kind, jobspec.KindAgent)
	}
	return fmt.Errorf("read configuration: %w", err)
}

func readConfig(file string) ([]byte, error) {
	f, err := os.Open(file)
	if err != nil {
		return nil, fmt.Errorf("read configuration: %w", err)
	}
	defer f.Close()
	text, err := io.ReadAll(io.LimitReader(f, maxConfigSize+1))
	if err != nil {
		return nil, fmt.Errorf("read configuration: %w", err)
	}
	if len(text) > maxConfigSize {
		return nil, fmt.Errorf("read configuration: %s is larger than %d MB", file, maxConfigSize>>20)
	}
	text, err = cluster.Text(text)
	if err != nil {
		return nil, fmt.Errorf("read configuration: %s: %w", file, err)
	}
	return text, nil
}

// configFiles returns the files for a -config path: the file itself, or a directory's .hcl and
// .json files in name order, without hidden files and editor backups.
func configFiles(path string) ([]string, error) {
	info, err := os.Stat(path)
	if err != nil {
		return nil, fmt.Errorf("read configuration: %w", err)
	}
	if !info.IsDir() {
		return []string{path}, nil
	}
	entries, err := os.ReadDir(path)
	if err != nil {
		return nil, fmt.Errorf("read configuration: %w", err)
	}
	var files []string
	for _, e := range entries {
		name := e.Name()
		leftover := strings.HasPrefix(name, ".") || strings.HasPrefix(name, "#") || strings.HasSuffix(name, "~")
		if !e.IsDir() && !leftover && slices.Contains([]string{".hcl", ".json"}, filepath.Ext(name)) {
			files = append(files, filepath.Join(path, name))
		}
	}
	return files, nil
}
