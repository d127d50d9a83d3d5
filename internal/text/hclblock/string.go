package hclblock

import (
	"github.com/hashicorp/hcl/v2/hclwrite"
	"github.com/zclconf/go-cty/cty"
)

// String returns a literal that evaluates to text, with template sequences escaped. Like every HCL
// string, it is in Unicode normalization form C.
func String(text string) string {
	return string(hclwrite.TokensForValue(cty.StringVal(text)).Bytes())
}
