package jobspec

import (
	"encoding/json"
	"reflect"

	"github.com/hashicorp/hcl/v2"

	"github.com/cluster/cluster/cluster"
)

// Object converts an HCL file for an object other than a job, such as a namespace, to the API's
// JSON. If the type has a label, the file must contain one block of type block; otherwise it
// contains that block's body. Variables and file functions are not available. Errors are like those
// of Parse. For a cluster.Variable, numbers among the items keep their spelling and errors show no
// values. Nor do they for a type with the field Secrets.
func Object(f File, structType reflect.Type, block string) (json.RawMessage, error) {
	if err := cluster.CheckJobSize(f.Name, len(f.Text)); err != nil {
		return nil, err
	}
	p := &parser{config: Config{File: f}, files: map[string][]byte{}, ranges: map[cluster.Path]hcl.Range{}, aliases: map[cluster.Path]cluster.Path{},
		budget: maxWork, secretRuns: map[string]string{}, root: newScope()}
	secret := structType == reflect.TypeFor[cluster.Variable]()
	var raw json.RawMessage
	if body := p.parse(f); body != nil {
		if secret {
			p.keepItemsVerbatim(body, f.Name)
		}
		raw = p.decodeObject(body, structType, block)
	}
	if _, hasSecrets := structType.FieldByName("Secrets"); secret || hasSecrets {
		p.redact()
	}
	return raw, p.err()
}

// decodeObject converts the body of a file to JSON, and records problems in p.diags.
func (p *parser) decodeObject(body hcl.Body, structType reflect.Type, block string) json.RawMessage {
	whole := &hcl.Block{Type: block, Body: body, DefRange: body.MissingItemRange()}
	if label := cluster.Label(structType); label != nil {
		content, diags := body.Content(&hcl.BodySchema{Blocks: []hcl.BlockHeaderSchema{{Type: block, LabelNames: []string{"name"}}}})
		p.diags = append(p.diags, diags...)
		if len(content.Blocks) != 1 {
			p.addError(body.MissingItemRange(), "Expected one "+block+" block", "The file must contain exactly one block: "+block+` "name" { … }.`)
		}
		if p.diags.HasErrors() {
			return nil
		}
		whole = content.Blocks[0]
	}
	tree := p.decodeStruct(scopedBlock{whole, p.root}, structType, "")
	if label := cluster.Label(structType); label != nil {
		tree[label.Name] = whole.Labels[0]
	}
	return p.marshal(whole, tree)
}
