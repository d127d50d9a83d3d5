// This file implements the HCL functions that access files.

package jobspec

import (
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/bmatcuk/doublestar/v4"
	"github.com/zclconf/go-cty/cty"
	"github.com/zclconf/go-cty/cty/function"

	"github.com/cluster/cluster/cluster"
)

var fileFunctions = []string{"abspath", "basename", "dirname", "file", "filebase64", "fileexists", "fileset", "pathexpand"}

// fileFunctions returns the functions that access the file system. They fail if Config.Dirs is
// empty.
func (p *parser) fileFunctions() map[string]function.Function {
	if len(p.config.Dirs) == 0 {
		refused := map[string]function.Function{}
		for _, name := range fileFunctions {
			refused[name] = failingFunc("filesystem function disabled")
		}
		return refused
	}
	return map[string]function.Function{
		"abspath":    stringFunc(filepath.Abs),
		"basename":   stringFunc(func(path string) (string, error) { return filepath.Base(path), nil }),
		"dirname":    stringFunc(func(path string) (string, error) { return filepath.Dir(path), nil }),
		"pathexpand": stringFunc(expandHome),
		"file": stringFunc(func(path string) (string, error) {
			raw, err := p.readFile(path)
			if err != nil {
				return "", err
			}
			text, err := cluster.Text(raw)
			if err != nil {
				return "", fmt.Errorf("%s, %w; use filebase64 for binary files", path, err)
			}
			return string(text), nil
		}),
		"filebase64": stringFunc(func(path string) (string, error) {
			raw, err := p.readFile(path)
			return base64.StdEncoding.EncodeToString(raw), err
		}),
		"fileexists": function.New(&function.Spec{
			Params: []function.Parameter{{Name: "path", Type: cty.String}},
			Type:   function.StaticReturnType(cty.Bool),
			Impl: func(args []cty.Value, _ cty.Type) (cty.Value, error) {
				path, err := p.findFile(args[0].AsString())
				if errors.Is(err, fs.ErrNotExist) {
					return cty.False, nil
				}
				if err != nil {
					return cty.NilVal, err
				}
				state, err := os.Stat(path)
				return cty.BoolVal(err == nil && state.Mode().IsRegular()), err
			},
		}),
		"fileset": function.New(&function.Spec{
			Params: []function.Parameter{{Name: "path", Type: cty.String}, {Name: "pattern", Type: cty.String}},
			Type:   function.StaticReturnType(cty.Set(cty.String)),
			Impl: func(args []cty.Value, _ cty.Type) (cty.Value, error) {
				return p.fileSet(args[0].AsString(), args[1].AsString())
			},
		}),
	}
}

func expandHome(path string) (string, error) {
	if path != "~" && !strings.HasPrefix(path, "~/") {
		return path, nil
	}
	home, err := os.UserHomeDir()
	return filepath.Join(home, strings.TrimPrefix(path, "~")), err
}

// findFile resolves a path. A relative path resolves to the first of Config.Dirs that contains it.
func (p *parser) findFile(path string) (string, error) {
	path, err := expandHome(path)
	if err != nil || filepath.IsAbs(path) {
		return path, err
	}
	for _, dir := range p.config.Dirs {
		candidate := filepath.Join(dir, path)
		if _, err := os.Stat(candidate); err == nil {
			return candidate, nil
		}
	}
	return "", &fs.PathError{Op: "find file", Path: path, Err: fs.ErrNotExist}
}

func (p *parser) readFile(path string) ([]byte, error) {
	found, err := p.findFile(path)
	if err != nil {
		return nil, err
	}
	// A pipe or a device could block or never end.
	if state, err := os.Stat(found); err != nil {
		return nil, err
	} else if !state.Mode().IsRegular() {
		return nil, fmt.Errorf("%s is not a regular file", path)
	}
	file, err := os.Open(found)
	if err != nil {
		return nil, err
	}
	defer file.Close()
	raw, err := io.ReadAll(io.LimitReader(file, cluster.MaxJobSize+1))
	if err == nil {
		err = cluster.CheckJobSize(path, len(raw))
	}
	return raw, err
}

// fileSet lists the files below a directory whose paths match a pattern. ** matches any number of
// directories, without following symbolic links, and {a,b} matches either alternative.
func (p *parser) fileSet(path, pattern string) (cty.Value, error) {
	dir, err := p.findFile(path)
	if err != nil {
		return cty.NilVal, err
	}
	up := ""
	for pattern = filepath.Clean(pattern); strings.HasPrefix(pattern, "../"); pattern = pattern[len("../"):] {
		up += "../"
	}
	names, err := doublestar.Glob(os.DirFS(filepath.Join(dir, up)), pattern, doublestar.WithNoFollow())
	if err != nil {
		return cty.NilVal, fmt.Errorf("pattern %.200q has an unclosed bracket: %w", pattern, err)
	}
	var values []cty.Value
	for _, name := range names {
		if state, err := os.Stat(filepath.Join(dir, up, name)); err == nil && state.Mode().IsRegular() {
			values = append(values, cty.StringVal(up+name))
		}
	}
	if len(values) == 0 {
		return cty.SetValEmpty(cty.String), nil
	}
	return cty.SetVal(values), nil
}
