// This file implements the policy language and its parser.

package acl

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/hashicorp/hcl/v2"
	"github.com/hashicorp/hcl/v2/gohcl"
	"github.com/hashicorp/hcl/v2/hclparse"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/jobspec"
	"github.com/cluster/cluster/server/api"
)

// MaxRules limits a policy's rules, in bytes.
const MaxRules = 64 << 10

// Policy is the parsed rules of an ACL policy.
type Policy struct {
	Namespaces  []NamespaceRule `hcl:"namespace,block"`
	NodePools   []NamedRule     `hcl:"node_pool,block"`
	HostVolumes []NamedRule     `hcl:"host_volume,block"`
	Node        *LevelRule      `hcl:"node,block"`
	Agent       *LevelRule      `hcl:"agent,block"`
	Operator    *LevelRule      `hcl:"operator,block"`
	Quota       *LevelRule      `hcl:"quota,block"`
	Plugin      *LevelRule      `hcl:"plugin,block"`
	Sentinel    *LevelRule      `hcl:"sentinel,block"`
}

// NamespaceRule applies to the namespaces that match the pattern Name.
type NamespaceRule struct {
	Name         string         `hcl:"name,label"`
	Policy       string         `hcl:"policy,optional"`
	Capabilities []string       `hcl:"capabilities,optional"`
	Variables    *VariablesRule `hcl:"variables,block"`
	Jobs         []NamedRule    `hcl:"job,block"` // additional rules for matching job IDs
}

// VariablesRule holds the rules for variables, by path.
type VariablesRule struct {
	Paths []PathRule `hcl:"path,block"`
}

// PathRule applies to the variables that match the pattern Path.
type PathRule struct {
	Path         string   `hcl:"path,label"`
	Capabilities []string `hcl:"capabilities"`
}

// NamedRule applies to the objects of one kind that match the pattern Name.
type NamedRule struct {
	Name         string   `hcl:"name,label"`
	Policy       string   `hcl:"policy,optional"`
	Capabilities []string `hcl:"capabilities,optional"`
}

// LevelRule applies to all objects of one kind.
type LevelRule struct {
	Policy string `hcl:"policy"`
}

// deny overrides the grants of other policies.
const deny = "deny"

// The capabilities that the shorthand policies expand to, and the vocabulary of each kind of rule.
var (
	scaleCapabilities = []api.Capability{api.ReadJobScaling, api.ScaleJob, "list-scaling-policies", "read-scaling-policy"}
	readCapabilities  = []api.Capability{api.ListJobs, api.ParseJob, api.ReadJob, api.ReadJobScaling, "list-scaling-policies", "read-scaling-policy",
		"csi-list-volume", "csi-read-volume", api.ReadVolume}
	writeCapabilities = append([]api.Capability{api.ScaleJob, api.SubmitJob, api.DispatchJob, api.ReadLogs, api.ReadFS, api.AllocExec, api.AllocLifecycle,
		"csi-write-volume", "csi-mount-volume", "submit-recommendation", api.CreateVolume, api.RegisterVolume, api.WriteVolume, api.DeleteVolume}, readCapabilities...)
	explicitCapabilities = []api.Capability{"alloc-node-exec", "csi-register-plugin", "sentinel-override", api.DeleteServiceRegistration, api.ManageProjects, deny}

	namespaceRules = ruleKind{"capability", map[string][]api.Capability{"read": readCapabilities, "write": writeCapabilities, "scale": scaleCapabilities, deny: {deny}}, capabilitySet(writeCapabilities, scaleCapabilities, explicitCapabilities)}
	poolRules      = ruleKind{"capability", map[string][]api.Capability{"read": {"read"}, "write": {"read", "write", "delete"}, deny: {deny}}, capabilitySet([]api.Capability{"read", "write", "delete", deny})}
	volumeRules    = ruleKind{"capability", map[string][]api.Capability{"read": {"mount-readonly"}, "write": {"mount-readonly", "mount-readwrite"}, deny: {deny}},
		capabilitySet([]api.Capability{"mount-readonly", "mount-readwrite", deny})}
	variableRules = ruleKind{"capability", nil, capabilitySet([]api.Capability{"list", "read", "write", "destroy", deny})}
)

// ruleKind is the vocabulary of one kind of rule: its shorthand policies and its valid
// capabilities.
type ruleKind struct {
	noun     string
	policies map[string][]api.Capability
	known    map[api.Capability]bool
}

func capabilitySet(lists ...[]api.Capability) map[api.Capability]bool {
	all := map[api.Capability]bool{}
	for _, list := range lists {
		for _, c := range list {
			all[c] = true
		}
	}
	return all
}

// expand returns the capabilities that a rule grants.
func (k ruleKind) expand(word string, capabilities []string) (map[api.Capability]bool, error) {
	all := map[api.Capability]bool{}
	if word != "" {
		several, ok := k.policies[word]
		if !ok {
			return nil, fmt.Errorf("unknown policy %q: expected one of %s", word, strings.Join(slices.Sorted(maps.Keys(k.policies)), ", "))
		}
		for _, c := range several {
			all[c] = true
		}
	}
	for _, name := range capabilities {
		c := api.Capability(name)
		if !k.known[c] {
			return nil, fmt.Errorf("unknown %s %q: expected one of %s", k.noun, name, strings.Join(capabilityNames(slices.Sorted(maps.Keys(k.known))), ", "))
		}
		all[c] = true
	}
	return all, nil
}

func capabilityNames(capabilities []api.Capability) []string {
	var all []string
	for _, c := range capabilities {
		all = append(all, string(c))
	}
	return all
}

// levels are the policies of a LevelRule, the strongest last.
var levels = []string{"list", "read", "write", deny}

// Parse reads the rules of a new policy, in HCL or JSON. It limits their size, nesting and expansion.
func Parse(rules string) (*Policy, error) {
	if len(rules) > MaxRules {
		return nil, cluster.Errorf(cluster.CodeTooLarge, "read rules: %d bytes exceed the limit of %d", len(rules), MaxRules)
	}
	return decodePolicy(jobspec.ParseBounded(jobspec.File{Name: "rules", Text: []byte(rules)}))
}

// parseStored reads the rules of a stored policy without limits, because it can predate them.
func parseStored(rules string) (*Policy, error) {
	parser := hclparse.NewParser()
	parse := parser.ParseHCL
	if strings.HasPrefix(strings.TrimSpace(rules), "{") {
		parse = parser.ParseJSON
	}
	file, diags := parse([]byte(rules), "rules")
	if diags.HasErrors() {
		return decodePolicy(nil, diags)
	}
	return decodePolicy(file.Body, nil)
}

func decodePolicy(body hcl.Body, diags hcl.Diagnostics) (*Policy, error) {
	p := new(Policy)
	if !diags.HasErrors() {
		diags = gohcl.DecodeBody(body, nil, p)
	}
	if diags.HasErrors() {
		return nil, cluster.Errorf(cluster.CodeInvalid, "read rules: %w", firstDiagnostic(diags))
	}
	if _, err := compile([]*Policy{p}); err != nil {
		return nil, cluster.Errorf(cluster.CodeInvalid, "read rules: %w", err)
	}
	return p, nil
}

// firstDiagnostic returns the first error, from which the others usually follow.
func firstDiagnostic(diags hcl.Diagnostics) error {
	for _, diag := range diags {
		if diag.Severity == hcl.DiagError {
			line := 0
			if diag.Subject != nil {
				line = diag.Subject.Start.Line
			}
			return fmt.Errorf("line %d: %s", line, cmp.Or(diag.Detail, diag.Summary))
		}
	}
	return nil
}

// CheckName validates the name of a policy or role.
func CheckName(name string) error {
	if !cluster.IsName(name, "-") {
		return cluster.Errorf(cluster.CodeInvalid, "invalid name %.130q: expected 1 to 128 letters, digits and dashes", name)
	}
	return nil
}
