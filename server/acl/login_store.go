// This file implements the storage of auth methods and binding rules.

package acl

import (
	"iter"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/internal/metakey"
	"github.com/cluster/cluster/server/state"
)

// MethodRecord is a stored auth method, without its plaintext secrets.
type MethodRecord struct {
	cluster.ACLAuthMethod
	Sealed []byte // the secrets, encrypted with the CA key; nil if there are none
}

func methodIndexes(m *MethodRecord) (*uint64, *uint64)         { return &m.CreateIndex, &m.ModifyIndex }
func ruleIndexes(r *cluster.ACLBindingRule) (*uint64, *uint64) { return &r.CreateIndex, &r.ModifyIndex }

// Methods yields all auth methods, ordered by name.
func Methods(sn *state.Snapshot) iter.Seq2[*MethodRecord, error] {
	return listObjects(sn, metakey.ACLMethodPrefix, methodIndexes)
}

// Method returns the auth method with the name, or nil.
func Method(sn *state.Snapshot, name string) (*MethodRecord, error) {
	return readObject(sn, metakey.ACLMethodPrefix+name, methodIndexes)
}

// BindingRules yields all binding rules, ordered by ID.
func BindingRules(sn *state.Snapshot) iter.Seq2[*cluster.ACLBindingRule, error] {
	return listObjects(sn, metakey.ACLBindingRulePrefix, ruleIndexes)
}

// BindingRule returns the binding rule with the ID, or nil.
func BindingRule(sn *state.Snapshot, id string) (*cluster.ACLBindingRule, error) {
	return readObject(sn, metakey.ACLBindingRulePrefix+id, ruleIndexes)
}

// PutMethod returns the swap that stores an auth method.
func PutMethod(sn *state.Snapshot, m *MethodRecord) (state.MetaSwap, error) {
	return putObject(sn, metakey.ACLMethodPrefix+m.Name, m)
}

// PutRule returns the swap that stores a binding rule.
func PutRule(sn *state.Snapshot, r *cluster.ACLBindingRule) (state.MetaSwap, error) {
	return putObject(sn, metakey.ACLBindingRulePrefix+r.ID, r)
}

// DropMethod returns the swaps that delete an auth method and its binding rules, so that a new
// method with its name starts without any.
func DropMethod(sn *state.Snapshot, name string) ([]state.MetaSwap, error) {
	swaps := []state.MetaSwap{{Key: metakey.ACLMethodPrefix + name, Old: sn.Meta(metakey.ACLMethodPrefix + name)}}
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

// DropRule returns the swap that deletes a binding rule.
func DropRule(sn *state.Snapshot, id string) state.MetaSwap {
	return state.MetaSwap{Key: metakey.ACLBindingRulePrefix + id, Old: sn.Meta(metakey.ACLBindingRulePrefix + id)}
}
