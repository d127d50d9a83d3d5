// This file implements the mapping from metadata keys to ACL objects, for the event stream.

package acl

import (
	"strings"

	"github.com/cluster/cluster/server/state"
)

// Thing is a kind of ACL object.
type Thing uint8

// The kinds of ACL objects that have events. [NoThing] stands for any other metadata key.
const (
	NoThing Thing = iota
	ThingToken
	ThingPolicy
	ThingRole
	ThingMethod
	ThingRule
)

// Named returns the kind and the ID or name of the ACL object under a metadata key. For a token
// that is its accessor ID.
func Named(fact state.Fact) (Thing, string) {
	for thing, prefix := range [...]string{ThingToken: tokenKeyPrefix, ThingPolicy: policyKeyPrefix, ThingRole: roleKeyPrefix, ThingMethod: methodKeyPrefix, ThingRule: bindingRuleKeyPrefix} {
		if id, ok := strings.CutPrefix(string(fact), prefix); ok && prefix != "" {
			return Thing(thing), id
		}
	}
	return NoThing, ""
}
