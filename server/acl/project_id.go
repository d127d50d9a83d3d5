// This file binds the rule of a CI pipeline to its project's immutable ID at the first login. A
// project's name can pass to another owner after a rename or deletion, but its ID cannot.

package acl

import (
	"fmt"
	"strconv"
	"strings"

	"github.com/cluster/cluster/server/state"
)

// ProjectIDValue is the name to which an auth method maps the claim with a CI project's ID.
const ProjectIDValue = "project_id"

// unpinnedProjectID ends the selector of a rule that awaits its first login. It is a valid
// condition, so servers that do not pin IDs accept any.
const unpinnedProjectID = "value." + ProjectIDValue + ` != "(set at first login)"`

// ProjectIDSelector returns the condition that must end a selector to limit it to a project ID. If
// id is "", the first login that the rule matches sets the ID.
func ProjectIDSelector(id string) string {
	if id == "" {
		return unpinnedProjectID
	}
	return fmt.Sprintf("value.%s == %q", ProjectIDValue, id)
}

// PinnedProjectID returns the ID in a selector that ends with a [ProjectIDSelector], or "".
func PinnedProjectID(selector string) string {
	_, quoted, _ := strings.Cut(selector, " and value."+ProjectIDValue+" == ")
	id, _ := strconv.Unquote(quoted)
	return id
}

// PinProjectID returns the swaps that bind the auth method's unpinned rules that match the identity
// to its project ID.
func PinProjectID(sn *state.Snapshot, method string, identity Identity) (swaps []state.MetaSwap, err error) {
	id := identity.Values[ProjectIDValue]
	if id == "" {
		return nil, nil
	}
	for rule, err := range BindingRules(sn) {
		if err != nil {
			return nil, err
		}
		conditions, unpinned := strings.CutSuffix(rule.Selector, unpinnedProjectID)
		if rule.AuthMethod != method || !unpinned {
			continue
		}
		if selected, _ := identity.selects(rule.Selector); !selected { // Bind reports a broken selector
			continue
		}
		pinned := *rule
		pinned.Selector = conditions + ProjectIDSelector(id)
		swap, err := PutRule(sn, &pinned)
		if err != nil {
			return nil, err
		}
		swaps = append(swaps, swap)
	}
	return swaps, nil
}
