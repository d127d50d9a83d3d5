package cmd

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"reflect"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/jobspec"
)

// Namespaces, quotas and node pools are specified in HCL or API JSON files, or by a name and flags.

// asJSONFlag returns the -json flag of commands that read a specification file.
func asJSONFlag() cli.Flag {
	return &cli.BoolFlag{Name: "json", Usage: "parse the file as API JSON (automatic if it starts with {)"}
}

// isFile reports whether the argument is a file rather than a name.
func isFile(arg string) bool {
	if arg == "-" || strings.ContainsAny(arg, "./") {
		return true
	}
	info, err := os.Stat(arg)
	return err == nil && !info.IsDir()
}

// namespaceJSON, quotaJSON and nodePoolJSON have the keys that JSON files may contain. The fields of
// type any are Nomad's: the server accepts them if they are empty, and otherwise explains why not.
type (
	namespaceJSON struct {
		cluster.Namespace
		VaultConfiguration, ConsulConfiguration, RequiredExtraClaims, OptionalExtraClaims, Hash any
	}
	nodePoolJSON struct {
		cluster.NodePool
		NodeIdentityTTL, Hash any
	}
	quotaJSON struct {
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

// decodeStrictly decodes a JSON file and refuses unknown keys, which would be dropped.
func decodeStrictly(text []byte, into any) error {
	unknown, err := cluster.DecodeJSON(text, into)
	if err != nil {
		return err
	}
	return refuseUnknownKeys(unknown)
}

func refuseUnknownKeys(unknown []cluster.UnknownKey) error {
	if len(unknown) == 0 {
		return nil
	}
	return cluster.Errorf(cluster.CodeInvalid, "%s\nNothing was changed: correct or remove each unknown key.", strings.Join(toStrings(unknown), "\n"))
}

// isJSONObject reports whether a file starts like a JSON object, in any supported encoding.
func isJSONObject(file []byte) bool {
	if text, err := cluster.DecodeText(file); err == nil {
		file = text
	}
	return bytes.HasPrefix(bytes.TrimSpace(file), []byte("{"))
}

// readSpec reads a namespace, quota or node pool file, and the name in it. HCL must match noun,
// and JSON the struct that schema points to.
func (c *cmdContext) readSpec(arg string, noun reflect.Type, schema any, block string) (spec json.RawMessage, name string, err error) {
	text, shown, err := readFile(c, arg)
	if err != nil {
		return nil, "", fmt.Errorf("read %s: %w", block, err)
	}
	if c.Bool("json") || isJSONObject(text) {
		if spec, err = cluster.Text(text); err == nil {
			spec = withoutStatus(spec, block)
			err = decodeStrictly(spec, schema)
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

// printWarnings prints each line of a response's warnings.
func (c *cmdContext) printWarnings(warnings string) {
	for line := range strings.Lines(warnings) {
		c.out.Warn("%s", strings.TrimSuffix(line, "\n"))
	}
}

// writeExample writes an example file to the path in the argument, or else to name.
func (c *cmdContext) writeExample(what, name, text, use string) error {
	if c.NArg() == 1 {
		name = c.Args().First()
	}
	err := writeNewFile(name, text)
	if errors.Is(err, fs.ErrExist) {
		return fmt.Errorf("write %s: %s already exists: specify another name, or move the file", what, name)
	}
	if err != nil {
		return fmt.Errorf("write %s: %w", what, err)
	}
	c.out.Line("Example %s written to %s: use it with `cluster %s %[2]s`", what, name, use)
	return nil
}
