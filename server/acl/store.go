package acl

import (
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"iter"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/state"
)

// Who may what stands in the state as small facts, each with its indexes. A token is found by a digest of its secret; the secret itself
// is there only sealed by the authority's key, for those who may see tokens.
const (
	enforcementKey    = "access"         // Closed
	policyKeyPrefix   = "access/policy/" // and its name
	roleKeyPrefix     = "access/role/"   // and its ID
	roleNameKeyPrefix = "access/named/"  // and the name of a role: its ID
	tokenKeyPrefix    = "access/token/"  // and its accessor ID: TokenRecord
	secretKeyPrefix   = "access/secret/" // and the digest of a secret: the accessor ID
	tokenCreatedKey   = "access/used"    // there: a token was made once
	bootstrapKey      = "access/first"   // the accessor ID of the token that `acl bootstrap` made
)

// Closed is the fact that callers are judged by who they are. Clusters of the first release do not have it: there everybody who reaches the
// API on loopback may do what could be done then.
type Closed struct {
	Since int64 // unix nanoseconds
}

// IsClosed reports whether callers without a token are judged by who they are.
func IsClosed(sn *state.Snapshot) bool { return sn.Meta(enforcementKey) != nil }

// ClosedKey is what to wait for: it changes when the cluster is closed or opened.
func ClosedKey() state.Key { return state.MetaKey(enforcementKey) }

// Close is the change that closes the cluster, or opens it on loopback.
func Close(sn *state.Snapshot, closed bool, now int64) (state.MetaSwap, error) {
	swap := state.MetaSwap{Key: enforcementKey, Old: sn.Meta(enforcementKey)}
	if !closed {
		return swap, nil
	}
	text, err := json.Marshal(Closed{Since: now})
	swap.New = text
	return swap, err
}

// TokenRecord is a token as it stands in the state: without its secret.
type TokenRecord struct {
	cluster.ACLToken
	Sealed []byte // the secret, sealed by the authority's key
	Secret string // its digest
	Made   string // the request that made it: who repeats that gets the same
}

// Digest is what the state knows a secret by.
func Digest(secret string) string {
	sum := sha256.Sum256([]byte(secret))
	return hex.EncodeToString(sum[:])
}

// readObject reads a fact with its indexes: index sets them. It is nil if there is none.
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
	if *created == 0 {
		*created = *modified
	}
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

// Tokens goes through all tokens by their accessor IDs.
func Tokens(sn *state.Snapshot) iter.Seq2[*TokenRecord, error] {
	return listObjects(sn, tokenKeyPrefix, tokenIndexes)
}

// Policies goes through all policies by name.
func Policies(sn *state.Snapshot) iter.Seq2[*cluster.ACLPolicy, error] {
	return listObjects(sn, policyKeyPrefix, policyIndexes)
}

// Roles goes through all roles by their IDs.
func Roles(sn *state.Snapshot) iter.Seq2[*cluster.ACLRole, error] {
	return listObjects(sn, roleKeyPrefix, roleIndexes)
}

// Token is the token with that accessor ID, nil if there is none.
func Token(sn *state.Snapshot, accessor string) (*TokenRecord, error) {
	return readObject(sn, tokenKeyPrefix+accessor, tokenIndexes)
}

// PolicyNamed is the policy of that name, nil if there is none.
func PolicyNamed(sn *state.Snapshot, name string) (*cluster.ACLPolicy, error) {
	return readObject(sn, policyKeyPrefix+name, policyIndexes)
}

// Role is the role with that ID, nil if there is none.
func Role(sn *state.Snapshot, id string) (*cluster.ACLRole, error) {
	return readObject(sn, roleKeyPrefix+id, roleIndexes)
}

// RoleNamed is the role of that name, nil if there is none.
func RoleNamed(sn *state.Snapshot, name string) (*cluster.ACLRole, error) {
	id := sn.Meta(roleNameKeyPrefix + name)
	if id == nil {
		return nil, nil
	}
	return Role(sn, string(id))
}

// First is the index at which the first token was made, 0 if it was not.
func First(sn *state.Snapshot) uint64 {
	if sn.Meta(bootstrapKey) == nil {
		return 0
	}
	return sn.KeyIndex(state.MetaKey(bootstrapKey))
}

// PutFirst is the change that notes that the first token was made.
func PutFirst(sn *state.Snapshot, accessor string) state.MetaSwap {
	return state.MetaSwap{Key: bootstrapKey, Old: sn.Meta(bootstrapKey), New: []byte(accessor)}
}

// TokenOf is the token whose secret that is, nil if there is none.
func TokenOf(sn *state.Snapshot, secret string) (*TokenRecord, error) {
	accessor := sn.Meta(secretKeyPrefix + Digest(secret))
	if accessor == nil {
		return nil, nil
	}
	return Token(sn, string(accessor))
}

// Any reports whether there was ever a token. Before, tokens that somebody's tools show mean nothing; afterwards one that was deleted gives
// nothing, and not what could be done without it.
func Any(sn *state.Snapshot) bool { return sn.Meta(tokenCreatedKey) != nil }

// Basis are the facts that a token's rights come from: as long as none of them changes, the rights are the same.
func Basis(sn *state.Snapshot, t *cluster.ACLToken) []state.Key {
	keys := []state.Key{state.MetaKey(tokenKeyPrefix + t.AccessorID)}
	for _, link := range t.Roles {
		keys = append(keys, state.MetaKey(roleKeyPrefix+link.ID))
	}
	policies, _ := PoliciesOf(sn, t) // a role that cannot be read is no basis of rights
	for _, name := range policies {
		keys = append(keys, state.MetaKey(policyKeyPrefix+name))
	}
	return keys
}

// Changed is what to wait for: it changes whenever somebody's rights may have.
func Changed() state.Key { return state.TableKey(state.Meta) }

// RightsOf are what the token gives now. What it names and is not there gives nothing.
func RightsOf(sn *state.Snapshot, t *cluster.ACLToken) (*Rights, error) {
	if t.Type == cluster.ACLTokenManagement {
		return Everything(), nil
	}
	names, err := PoliciesOf(sn, t)
	if err != nil {
		return nil, err
	}
	return RightsFrom(sn, names...)
}

// PoliciesOf are the names of the token's policies, also of those that it has by its roles.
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

// RightsFrom are what the policies of those names give together.
func RightsFrom(sn *state.Snapshot, names ...string) (*Rights, error) {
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

// PutToken is the change that stores a token, whose secret is given where it is new.
func PutToken(sn *state.Snapshot, t TokenRecord, secret string) ([]state.MetaSwap, error) {
	var swaps []state.MetaSwap
	if secret != "" {
		t.Secret = Digest(secret)
		swaps = append(swaps, state.MetaSwap{Key: secretKeyPrefix + t.Secret, New: []byte(t.AccessorID)})
		if !Any(sn) {
			swaps = append(swaps, state.MetaSwap{Key: tokenCreatedKey, New: []byte("1")})
		}
	}
	t.SecretID = ""
	swap, err := putObject(sn, tokenKeyPrefix+t.AccessorID, &t)
	return append(swaps, swap), err
}

// PutPolicy is the change that stores a policy.
func PutPolicy(sn *state.Snapshot, p *cluster.ACLPolicy) (state.MetaSwap, error) {
	return putObject(sn, policyKeyPrefix+p.Name, p)
}

// PutRole is the change that stores a role. It fails where another has its name.
func PutRole(sn *state.Snapshot, r *cluster.ACLRole) ([]state.MetaSwap, error) {
	before, err := Role(sn, r.ID)
	if err != nil {
		return nil, err
	}
	swap, err := putObject(sn, roleKeyPrefix+r.ID, r)
	swaps := []state.MetaSwap{swap}
	if before != nil && before.Name == r.Name {
		return swaps, err
	}
	if before != nil {
		swaps = append(swaps, state.MetaSwap{Key: roleNameKeyPrefix + before.Name, Old: []byte(r.ID)})
	}
	return append(swaps, state.MetaSwap{Key: roleNameKeyPrefix + r.Name, New: []byte(r.ID)}), err
}

func putObject(sn *state.Snapshot, key string, value any) (state.MetaSwap, error) {
	text, err := json.Marshal(value)
	return state.MetaSwap{Key: key, Old: sn.Meta(key), New: text}, err
}

// DropToken is the change that forgets a token; nothing, if there is none.
func DropToken(sn *state.Snapshot, accessor string) []state.MetaSwap {
	t, err := Token(sn, accessor)
	if t == nil || err != nil {
		return nil
	}
	return []state.MetaSwap{{Key: tokenKeyPrefix + accessor, Old: sn.Meta(tokenKeyPrefix + accessor)}, {Key: secretKeyPrefix + t.Secret, Old: []byte(accessor)}}
}

// DropPolicy is the change that forgets a policy. Tokens that name it lose what it gave.
func DropPolicy(sn *state.Snapshot, name string) state.MetaSwap {
	return state.MetaSwap{Key: policyKeyPrefix + name, Old: sn.Meta(policyKeyPrefix + name)}
}

// DropRole is the change that forgets a role. Tokens that have it lose what it gave.
func DropRole(sn *state.Snapshot, r *cluster.ACLRole) []state.MetaSwap {
	return []state.MetaSwap{{Key: roleKeyPrefix + r.ID, Old: sn.Meta(roleKeyPrefix + r.ID)}, {Key: roleNameKeyPrefix + r.Name, Old: []byte(r.ID)}}
}
