// This file implements the mapping from metadata keys to ACL objects, for the event stream.

package acl

import (
	"strings"

	"github.com/cluster/cluster/server/internal/metakey"
	"github.com/cluster/cluster/server/state"
)

// ObjectKind is a kind of ACL object.
type ObjectKind uint8

// The kinds of ACL objects that have events. [KindNone] stands for any other metadata key.
const (
	KindNone ObjectKind = iota
	KindToken
	KindPolicy
	KindRole
	KindAuthMethod
	KindBindingRule
)

// Named returns the kind and the ID or name of the ACL object under a metadata key. For a token
// that is its accessor ID.
func Named(fact state.ChangedMetaKey) (ObjectKind, string) {
	for thing, prefix := range [...]string{KindToken: metakey.ACLTokenPrefix, KindPolicy: metakey.ACLPolicyPrefix, KindRole: metakey.ACLRolePrefix, KindAuthMethod: metakey.ACLMethodPrefix, KindBindingRule: metakey.ACLBindingRulePrefix} {
		if id, ok := strings.CutPrefix(string(fact), prefix); ok && prefix != "" {
			return ObjectKind(thing), id
		}
	}
	return KindNone, ""
}
