// This file implements the storage of tokens, policies and roles.

package acl

import (
	"cmp"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"iter"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/internal/metakey"
	"github.com/cluster/cluster/server/state"
)

// Enforcement records that the cluster requires authentication. Clusters of the first release lack it,
// and every loopback caller has that release's capabilities.
type Enforcement struct {
	Since int64 // unix nanoseconds
}

// IsEnforced reports whether the cluster requires authentication.
func IsEnforced(sn *state.Snapshot) bool { return sn.Meta(metakey.ACLEnforcement) != nil }

// EnforcementKey returns the watch key of [IsEnforced].
func EnforcementKey() state.Key { return state.MetaKey(metakey.ACLEnforcement) }

// SetEnforced returns the swap that sets whether the cluster requires authentication.
func SetEnforced(sn *state.Snapshot, closed bool, now int64) (state.MetaSwap, error) {
	swap := state.MetaSwap{Key: metakey.ACLEnforcement, Old: sn.Meta(metakey.ACLEnforcement)}
	if !closed {
		return swap, nil
	}
	text, err := json.Marshal(Enforcement{Since: now})
	swap.New = text
	return swap, err
}

// TokenRecord is a stored ACL token, without its plaintext secret.
type TokenRecord struct {
	cluster.ACLToken
	Sealed []byte // the secret, encrypted with the CA key
	Secret string // the secret's digest
	Made   string // the ID of the creating request, so that a retry returns the same token
}

// Digest returns the hash under which the state indexes a secret.
func Digest(secret string) string {
	sum := sha256.Sum256([]byte(secret))
	return hex.EncodeToString(sum[:])
}

// readObject decodes the object under key and sets the index fields that indexes points to. It
// returns nil if the key does not exist.
func readObject[T any](sn *state.Snapshot, key string, indexes func(*T) (created, modified *uint64)) (*T, error) {
	text := sn.Meta(key)
	if text == nil {
		return nil, nil
	}
	value := new(T)
	if err := json.Unmarshal(text, value); err != nil {
		return nil, fmt.Errorf("read %q from the state: %w", key, err)
	}
	created, modified := indexes(value)
	*modified = sn.KeyIndex(state.MetaKey(key))
	*created = cmp.Or(*created, *modified)
	return value, nil
}

func listObjects[T any](sn *state.Snapshot, prefix string, indexes func(*T) (created, modified *uint64)) iter.Seq2[*T, error] {
	return func(yield func(*T, error) bool) {
		for key := range sn.Metas(prefix) {
			if !yield(readObject(sn, key, indexes)) {
				return
			}
		}
	}
}

func tokenIndexes(t *TokenRecord) (*uint64, *uint64)        { return &t.CreateIndex, &t.ModifyIndex }
func policyIndexes(p *cluster.ACLPolicy) (*uint64, *uint64) { return &p.CreateIndex, &p.ModifyIndex }
func roleIndexes(r *cluster.ACLRole) (*uint64, *uint64)     { return &r.CreateIndex, &r.ModifyIndex }

// Tokens yields all tokens, ordered by accessor ID.
func Tokens(sn *state.Snapshot) iter.Seq2[*TokenRecord, error] {
	return listObjects(sn, metakey.ACLTokenPrefix, tokenIndexes)
}

// Policies yields all policies, ordered by name.
func Policies(sn *state.Snapshot) iter.Seq2[*cluster.ACLPolicy, error] {
	return listObjects(sn, metakey.ACLPolicyPrefix, policyIndexes)
}

// Roles yields all roles, ordered by ID.
func Roles(sn *state.Snapshot) iter.Seq2[*cluster.ACLRole, error] {
	return listObjects(sn, metakey.ACLRolePrefix, roleIndexes)
}

// Token returns the token with the accessor ID, or nil.
func Token(sn *state.Snapshot, accessor string) (*TokenRecord, error) {
	return readObject(sn, metakey.ACLTokenPrefix+accessor, tokenIndexes)
}

// PolicyNamed returns the policy with the name, or nil.
func PolicyNamed(sn *state.Snapshot, name string) (*cluster.ACLPolicy, error) {
	return readObject(sn, metakey.ACLPolicyPrefix+name, policyIndexes)
}

// Role returns the role with the ID, or nil.
func Role(sn *state.Snapshot, id string) (*cluster.ACLRole, error) {
	return readObject(sn, metakey.ACLRolePrefix+id, roleIndexes)
}

// RoleNamed returns the role with the name, or nil.
func RoleNamed(sn *state.Snapshot, name string) (*cluster.ACLRole, error) {
	id := sn.Meta(metakey.ACLRoleNamePrefix + name)
	if id == nil {
		return nil, nil
	}
	return Role(sn, string(id))
}

// BootstrapIndex returns the index of the ACL bootstrap, or 0 if there was none.
func BootstrapIndex(sn *state.Snapshot) uint64 {
	if sn.Meta(metakey.ACLBootstrap) == nil {
		return 0
	}
	return sn.KeyIndex(state.MetaKey(metakey.ACLBootstrap))
}

// PutBootstrap returns the swap that records the ACL bootstrap.
func PutBootstrap(sn *state.Snapshot, accessor string) state.MetaSwap {
	return state.MetaSwap{Key: metakey.ACLBootstrap, Old: sn.Meta(metakey.ACLBootstrap), New: []byte(accessor)}
}

// TokenOf returns the token with the secret, or nil.
func TokenOf(sn *state.Snapshot, secret string) (*TokenRecord, error) {
	accessor := sn.Meta(metakey.ACLSecretPrefix + Digest(secret))
	if accessor == nil {
		return nil, nil
	}
	return Token(sn, string(accessor))
}

// HasEverHadToken reports whether a token was ever created. Until then, tokens in requests are ignored.
// Afterwards, an unknown token grants nothing, not even anonymous permissions.
func HasEverHadToken(sn *state.Snapshot) bool { return sn.Meta(metakey.ACLTokenCreated) != nil }

// DependencyKeys returns the state keys on which a token's permissions depend.
func DependencyKeys(sn *state.Snapshot, t *cluster.ACLToken) []state.Key {
	keys := []state.Key{state.MetaKey(metakey.ACLTokenPrefix + t.AccessorID)}
	for _, link := range t.Roles {
		keys = append(keys, state.MetaKey(metakey.ACLRolePrefix+link.ID))
	}
	policies, _ := PoliciesOf(sn, t) // an unreadable role grants nothing
	for _, name := range policies {
		keys = append(keys, state.MetaKey(metakey.ACLPolicyPrefix+name))
	}
	return keys
}

// Changed returns a watch key that changes whenever any permissions may have.
func Changed() state.Key { return state.TableKey(state.Meta) }

// TokenAuthorizer returns a token's current permissions. Missing policies and roles grant nothing.
func TokenAuthorizer(sn *state.Snapshot, t *cluster.ACLToken) (*Authorizer, error) {
	if t.Type == cluster.ACLTokenManagement {
		return Everything(), nil
	}
	names, err := PoliciesOf(sn, t)
	if err != nil {
		return nil, err
	}
	return PolicyAuthorizer(sn, names...)
}

// PoliciesOf returns the names of a token's policies, including those of its roles.
func PoliciesOf(sn *state.Snapshot, t *cluster.ACLToken) ([]string, error) {
	names := append([]string{}, t.Policies...)
	for _, link := range t.Roles {
		role, err := Role(sn, link.ID)
		if err != nil {
			return nil, err
		}
		if role != nil {
			for _, policy := range role.Policies {
				names = append(names, policy.Name)
			}
		}
	}
	return names, nil
}

// PolicyAuthorizer returns the combined permissions of the named policies.
func PolicyAuthorizer(sn *state.Snapshot, names ...string) (*Authorizer, error) {
	var policies []*Policy
	for _, name := range names {
		found, err := PolicyNamed(sn, name)
		if err != nil {
			return nil, err
		}
		if found == nil {
			continue
		}
		p, err := parseStored(found.Rules)
		if err != nil {
			return nil, fmt.Errorf("policy %q: %w", name, err)
		}
		policies = append(policies, p)
	}
	return Of(policies...)
}

// PutToken returns the swaps that store a token. secret is set only for a new token.
func PutToken(sn *state.Snapshot, t TokenRecord, secret string) ([]state.MetaSwap, error) {
	var swaps []state.MetaSwap
	if secret != "" {
		t.Secret = Digest(secret)
		swaps = append(swaps, state.MetaSwap{Key: metakey.ACLSecretPrefix + t.Secret, New: []byte(t.AccessorID)})
		if !HasEverHadToken(sn) {
			swaps = append(swaps, state.MetaSwap{Key: metakey.ACLTokenCreated, New: []byte("1")})
		}
	}
	t.SecretID = ""
	swap, err := putObject(sn, metakey.ACLTokenPrefix+t.AccessorID, &t)
	return append(swaps, swap), err
}

// PutPolicy returns the swap that stores a policy.
func PutPolicy(sn *state.Snapshot, p *cluster.ACLPolicy) (state.MetaSwap, error) {
	return putObject(sn, metakey.ACLPolicyPrefix+p.Name, p)
}

// PutRole returns the swaps that store a role. They fail if another role has its name.
func PutRole(sn *state.Snapshot, r *cluster.ACLRole) ([]state.MetaSwap, error) {
	before, err := Role(sn, r.ID)
	if err != nil {
		return nil, err
	}
	swap, err := putObject(sn, metakey.ACLRolePrefix+r.ID, r)
	swaps := []state.MetaSwap{swap}
	if before != nil && before.Name == r.Name {
		return swaps, err
	}
	if before != nil {
		swaps = append(swaps, state.MetaSwap{Key: metakey.ACLRoleNamePrefix + before.Name, Old: []byte(r.ID)})
	}
	return append(swaps, state.MetaSwap{Key: metakey.ACLRoleNamePrefix + r.Name, New: []byte(r.ID)}), err
}

func putObject(sn *state.Snapshot, key string, value any) (state.MetaSwap, error) {
	text, err := json.Marshal(value)
	return state.MetaSwap{Key: key, Old: sn.Meta(key), New: text}, err
}

// DropToken returns the swaps that delete a token, or nil if it does not exist.
func DropToken(sn *state.Snapshot, accessor string) []state.MetaSwap {
	t, err := Token(sn, accessor)
	if t == nil || err != nil {
		return nil
	}
	return []state.MetaSwap{{Key: metakey.ACLTokenPrefix + accessor, Old: sn.Meta(metakey.ACLTokenPrefix + accessor)}, {Key: metakey.ACLSecretPrefix + t.Secret, Old: []byte(accessor)}}
}

// DropPolicy returns the swap that deletes a policy. Its tokens lose its permissions.
func DropPolicy(sn *state.Snapshot, name string) state.MetaSwap {
	return state.MetaSwap{Key: metakey.ACLPolicyPrefix + name, Old: sn.Meta(metakey.ACLPolicyPrefix + name)}
}

// DropRole returns the swaps that delete a role. Its tokens lose its permissions.
func DropRole(sn *state.Snapshot, r *cluster.ACLRole) []state.MetaSwap {
	return []state.MetaSwap{{Key: metakey.ACLRolePrefix + r.ID, Old: sn.Meta(metakey.ACLRolePrefix + r.ID)}, {Key: metakey.ACLRoleNamePrefix + r.Name, Old: []byte(r.ID)}}
}
