package acl

import (
	"strings"

	"github.com/cluster/cluster/server/state"
)

// Thing is a kind of what access control is made of.
type Thing uint8

// The things whose coming and going is told. NoThing is a fact that is none of them.
const (
	NoThing Thing = iota
	ThingToken
	ThingPolicy
	ThingRole
	ThingMethod
	ThingRule
)

// Named is what a fact of the state is to access control, and its ID or name. Of tokens that is no secret.
func Named(fact state.Fact) (Thing, string) {
	for thing, prefix := range [...]string{ThingToken: tokenKeyPrefix, ThingPolicy: policyKeyPrefix, ThingRole: roleKeyPrefix, ThingMethod: methodKeyPrefix, ThingRule: bindingRuleKeyPrefix} {
		if id, ok := strings.CutPrefix(string(fact), prefix); ok && prefix != "" {
			return Thing(thing), id
		}
	}
	return NoThing, ""
}
