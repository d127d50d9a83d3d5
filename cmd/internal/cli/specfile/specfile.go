// Package specfile reads specification files in HCL or JSON, such as those of namespaces and node
// pools, and writes example files.
package specfile

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"reflect"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/internal/lists"
	"github.com/cluster/cluster/jobspec"
)

// Namespaces, quotas and node pools are specified in HCL or API JSON files, or by a name and flags.

// AsJSONFlag returns the -json flag of commands that read a specification file.
func AsJSONFlag() cli.Flag {
	return &cli.BoolFlag{Name: "json", Usage: "parse the file as API JSON (automatic if it starts with {)"}
}

// IsFile reports whether the argument is a file rather than a name.
func IsFile(arg string) bool {
	if arg == "-" || strings.ContainsAny(arg, "./") {
		return true
	}
	info, err := os.Stat(arg)
	return err == nil && !info.IsDir()
}

// NamespaceJSON, QuotaJSON and NodePoolJSON have the keys that JSON files may contain. The fields of
// type any are Nomad's: the server accepts them if they are empty, and otherwise explains why not.
type (
	NamespaceJSON struct {
		cluster.Namespace
		VaultConfiguration, ConsulConfiguration, RequiredExtraClaims, OptionalExtraClaims, Hash any
	}
	NodePoolJSON struct {
		cluster.NodePool
		NodeIdentityTTL, Hash any
	}
	QuotaJSON struct {
		cluster.QuotaSpec
		Hash   any
		Limits []struct {
			cluster.QuotaLimit
			VariablesLimit any
			RegionLimit    struct {
				cluster.QuotaResources
				Cores, MemoryMaxMB, SecretsMB, IOPS, Networks, Devices, NUMA, Storage, NodePools any
			}
		}
	}
)

// DecodeStrictly decodes a JSON file and refuses unknown keys, which would be dropped.
func DecodeStrictly(text []byte, into any) error {
	unknown, err := cluster.DecodeJSON(text, into)
	if err != nil {
		return err
	}
	return RefuseUnknownKeys(unknown)
}

// RefuseUnknownKeys returns an error that lists the keys, or nil if there are none.
func RefuseUnknownKeys(unknown []cluster.UnknownKey) error {
	if len(unknown) == 0 {
		return nil
	}
	return cluster.Errorf(cluster.CodeInvalid, "%s\nNothing was changed: correct or remove each unknown key.", strings.Join(lists.Strings(unknown), "\n"))
}

// IsJSONObject reports whether a file starts like a JSON object, in any supported encoding.
func IsJSONObject(file []byte) bool {
	if text, err := cluster.DecodeText(file); err == nil {
		file = text
	}
	return bytes.HasPrefix(bytes.TrimSpace(file), []byte("{"))
}

// Read reads a namespace, quota or node pool file, and the name in it. HCL must match noun,
// and JSON the struct that schema points to.
func Read(c *cli.Context, arg string, noun reflect.Type, schema any, block string) (spec json.RawMessage, name string, err error) {
	text, shown, err := cli.ReadFile(c, arg)
	if err != nil {
		return nil, "", fmt.Errorf("read %s: %w", block, err)
	}
	if c.Bool("json") || IsJSONObject(text) {
		if spec, err = cluster.Text(text); err == nil {
			spec = withoutStatus(spec, block)
			err = DecodeStrictly(spec, schema)
		}
	} else {
		spec, err = jobspec.Object(jobspec.File{Name: shown, Text: text}, noun, block)
	}
	var named struct{ Name string }
	if err == nil {
		err = json.Unmarshal(spec, &named)
	}
	if err == nil && named.Name == "" {
		err = errors.New("a name is required")
	}
	if err != nil {
		return nil, "", fmt.Errorf("read %s from %s: %w", block, shown, err)
	}
	return spec, named.Name, nil
}

// withoutStatus reduces the output of `namespace status -json` or `quota inspect` to the
// specification in it. It returns any other document unchanged.
func withoutStatus(text json.RawMessage, block string) json.RawMessage {
	var keys map[string]json.RawMessage
	if json.Unmarshal(text, &keys) != nil {
		return text
	}
	switch {
	case block == "quota" && len(keys) == 2 && keys["Spec"] != nil && keys["Usage"] != nil:
		return keys["Spec"]
	case block == "namespace" && keys["Resources"] != nil && keys["Broken"] != nil:
		delete(keys, "Resources")
		delete(keys, "Broken")
		if spec, err := json.Marshal(keys); err == nil {
			return spec
		}
	}
	return text
}

// PrintWarnings prints each line of a response's warnings.
func PrintWarnings(c *cli.Context, warnings string) {
	for line := range strings.Lines(warnings) {
		c.Out.Warn("%s", strings.TrimSuffix(line, "\n"))
	}
}

// WriteExample writes an example file to the path in the argument, or else to name.
func WriteExample(c *cli.Context, what, name, text, use string) error {
	if c.NArg() == 1 {
		name = c.Args().First()
	}
	err := WriteNewFile(name, text)
	if errors.Is(err, fs.ErrExist) {
		return fmt.Errorf("write %s: %s already exists: specify another name, or move the file", what, name)
	}
	if err != nil {
		return fmt.Errorf("write %s: %w", what, err)
	}
	c.Out.Line("Example %s written to %s: use it with `cluster %s %[2]s`", what, name, use)
	return nil
}

// WriteNewFile writes a file, and fails if it already exists.
func WriteNewFile(path, text string) error {
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o644)
	if err != nil {
		return err
	}
	_, err = f.WriteString(text)
	return errors.Join(err, f.Close())
}
