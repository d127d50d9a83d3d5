package acl

import (
	"iter"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/state"
)

// The facts by which people and programs sign in.
const (
	methodKeyPrefix      = "access/method/" // and its name: MethodRecord
	bindingRuleKeyPrefix = "access/rule/"   // and its ID
)

// MethodRecord is an auth method as it stands in the state: without its secrets.
type MethodRecord struct {
	cluster.ACLAuthMethod
	Sealed []byte // the secrets, sealed by the authority's key; nil: it has none
}

func methodIndexes(m *MethodRecord) (*uint64, *uint64)         { return &m.CreateIndex, &m.ModifyIndex }
func ruleIndexes(r *cluster.ACLBindingRule) (*uint64, *uint64) { return &r.CreateIndex, &r.ModifyIndex }

// Methods goes through all auth methods by name.
func Methods(sn *state.Snapshot) iter.Seq2[*MethodRecord, error] {
	return listObjects(sn, methodKeyPrefix, methodIndexes)
}

// Method is the auth method of that name, nil if there is none.
func Method(sn *state.Snapshot, name string) (*MethodRecord, error) {
	return readObject(sn, methodKeyPrefix+name, methodIndexes)
}

// BindingRules goes through all binding rules by their IDs.
func BindingRules(sn *state.Snapshot) iter.Seq2[*cluster.ACLBindingRule, error] {
	return listObjects(sn, bindingRuleKeyPrefix, ruleIndexes)
}

// BindingRule is the rule with that ID, nil if there is none.
func BindingRule(sn *state.Snapshot, id string) (*cluster.ACLBindingRule, error) {
	return readObject(sn, bindingRuleKeyPrefix+id, ruleIndexes)
}

// PutMethod is the change that stores an auth method.
func PutMethod(sn *state.Snapshot, m *MethodRecord) (state.MetaSwap, error) {
	return putObject(sn, methodKeyPrefix+m.Name, m)
}

// PutRule is the change that stores a binding rule.
func PutRule(sn *state.Snapshot, r *cluster.ACLBindingRule) (state.MetaSwap, error) {
	return putObject(sn, bindingRuleKeyPrefix+r.ID, r)
}

// DropMethod is the change that forgets an auth method and its rules: another of its name begins without any.
func DropMethod(sn *state.Snapshot, name string) ([]state.MetaSwap, error) {
	swaps := []state.MetaSwap{{Key: methodKeyPrefix + name, Old: sn.Meta(methodKeyPrefix + name)}}
	for rule, err := range BindingRules(sn) {
		if err != nil {
			return nil, err
		}
		if rule.AuthMethod == name {
			swaps = append(swaps, DropRule(sn, rule.ID))
		}
	}
	return swaps, nil
}

// DropRule is the change that forgets a binding rule.
func DropRule(sn *state.Snapshot, id string) state.MetaSwap {
	return state.MetaSwap{Key: bindingRuleKeyPrefix + id, Old: sn.Meta(bindingRuleKeyPrefix + id)}
}
