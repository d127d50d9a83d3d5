package jobspec

import (
	"bytes"

	"github.com/hashicorp/hcl/v2"
	"github.com/hashicorp/hcl/v2/hclsyntax"
	"github.com/hashicorp/hcl/v2/hclwrite"

	"github.com/cluster/cluster/cluster"
)

// Format returns an HCL file in the canonical layout: indentation, aligned equals signs and
// spacing. The result is UTF-8, and keeps Windows line endings. The file need not be a job. Errors
// are like those of Parse.
func Format(f File) ([]byte, error) {
	if err := cluster.CheckJobSize(f.Name, len(f.Text)); err != nil {
		return nil, err
	}
	windows := bytes.Contains(f.Text, []byte("\r\n"))
	f, problem := decodeFile(f)
	p := &parser{config: Config{File: f}, files: map[string][]byte{f.Name: f.Text}}
	if problem == nil {
		problem = checkNesting(f, hclsyntax.LexConfig)
	}
	if problem != nil {
		p.diags = hcl.Diagnostics{problem}
	} else {
		_, p.diags = parseConfig(f.Text, f.Name)
	}
	if p.diags.HasErrors() {
		return nil, cluster.Errorf(cluster.CodeInvalid, "%w", p.diagnostics(p.diags))
	}
	text := hclwrite.Format(f.Text)
	if windows {
		text = bytes.ReplaceAll(text, []byte("\n"), []byte("\r\n"))
	}
	return text, nil
}
