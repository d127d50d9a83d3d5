package api

import (
	"context"
	"encoding/json"
	"net/url"
	"strconv"

	"github.com/cluster/cluster/cluster"
)

// The routes of variables and their encryption keys.
var (
	VariablesList  = Route{Method: "GET", Path: "/v1/vars", Needs: ListVariables}
	VariableRead   = Route{Method: "GET", Path: "/v1/var/{variable}", Needs: ReadVariable}
	VariableWrite  = Route{Method: "PUT", Path: "/v1/var/{variable}", Needs: WriteVariable, Kind: Write} // and ?lock-acquire, ?lock-renew, ?lock-release
	RootKeysList   = Route{Method: "GET", Path: "/v1/operator/keyring/keys", Needs: WriteOperator, Global: true}
	RootKeyRotate  = Route{Method: "PUT", Path: "/v1/operator/keyring/rotate", Needs: WriteOperator, Kind: Write, Global: true}
	RootKeyDelete  = Route{Method: "DELETE", Path: "/v1/operator/keyring/key/{key}", Needs: WriteOperator, Kind: Write, Global: true}
	VariableDelete = Route{Method: "DELETE", Path: "/v1/var/{variable}", Needs: DestroyVariable, Kind: Write}
)

func variableRoutes() []Route {
	return []Route{VariablesList, VariableRead, VariableWrite, VariableDelete, RootKeysList, RootKeyRotate, RootKeyDelete}
}

// RootKey describes a key that encrypts variables, without its secret.
type RootKey struct {
	KeyID       string
	Algorithm   string
	State       string // "active", or "rekeying" while its variables are re-encrypted
	Variables   int    // the number encrypted with it
	CreateTime  int64  // unix nanoseconds
	PublishTime int64
	CreateIndex uint64
	ModifyIndex uint64
}

// RootKeyResponse has the new key after a rotation.
type RootKeyResponse struct{ Key *RootKey }

// RootKeys lists the keys that encrypt variables.
func (c *Client) RootKeys(ctx context.Context) ([]RootKey, error) {
	out, _, err := read[[]RootKey](ctx, c, RootKeysList.Path, Query{})
	return out, err
}

// RotateRootKey activates a new key, with which existing variables are also re-encrypted.
func (c *Client) RotateRootKey(ctx context.Context) (*RootKey, error) {
	out, err := put[RootKeyResponse](ctx, c, RootKeyRotate.Path, Query{}, nil)
	return out.Key, err
}

// VariableConflict is the error for a failed check-and-set, or for a variable that another caller
// has locked.
type VariableConflict struct {
	// the current value; without items if the caller may not read it, and with ModifyIndex 0 if it
	// does not exist
	Variable cluster.Variable
}

func (c *VariableConflict) Error() string {
	switch {
	case c.Variable.Lock != nil:
		return "variable " + strconv.Quote(c.Variable.Path) + " is locked by another holder, or was until just now"
	case c.Variable.ModifyIndex == 0:
		return "variable " + strconv.Quote(c.Variable.Path) + " no longer exists"
	}
	return "variable " + strconv.Quote(c.Variable.Path) + " was modified concurrently: its index is " + strconv.FormatUint(c.Variable.ModifyIndex, 10)
}

// Variables lists variables, without their items.
func (c *Client) Variables(ctx context.Context, q Query) ([]cluster.Variable, Meta, error) {
	return read[[]cluster.Variable](ctx, c, VariablesList.Path, q)
}

// Variable reads a variable.
func (c *Client) Variable(ctx context.Context, path string, q Query) (*cluster.Variable, Meta, error) {
	return read[*cluster.Variable](ctx, c, VariableRead.URL(path), q)
}

// PutVariable stores the variable, in v.Namespace if that is set. check is the required current
// index: 0 means that it must not exist, and nil means any. The holder of a lock must set its ID in
// v. The error may be a *VariableConflict.
func (c *Client) PutVariable(ctx context.Context, v *cluster.Variable, check *uint64) (*cluster.Variable, error) {
	return c.writeVariable(ctx, v, casParams(check))
}

// LockVariable acquires the variable's lock, and creates the variable if needed. The result has the
// lock's ID. Non-nil Items replace the existing ones. The error may be a *VariableConflict.
func (c *Client) LockVariable(ctx context.Context, v *cluster.Variable) (*cluster.Variable, error) {
	return c.writeVariable(ctx, v, url.Values{"lock-acquire": {""}})
}

// RenewVariableLock restarts the TTL of the caller's lock.
func (c *Client) RenewVariableLock(ctx context.Context, v *cluster.Variable) error {
	_, err := c.writeVariable(ctx, &cluster.Variable{Namespace: v.Namespace, Path: v.Path, Lock: v.Lock}, url.Values{"lock-renew": {""}})
	return err
}

// UnlockVariable releases the caller's lock.
func (c *Client) UnlockVariable(ctx context.Context, v *cluster.Variable) error {
	_, err := c.writeVariable(ctx, &cluster.Variable{Namespace: v.Namespace, Path: v.Path, Lock: v.Lock}, url.Values{"lock-release": {""}})
	return err
}

// DeleteVariable deletes the variable; see PutVariable for check. A missing variable is not an
// error.
func (c *Client) DeleteVariable(ctx context.Context, namespace, path string, check *uint64) error {
	resp, err := c.send(ctx, VariableDelete.Method, VariableDelete.URL(path), Query{Namespace: namespace, Params: casParams(check)}, nil)
	if err != nil {
		return asVariableConflict(err)
	}
	return resp.Body.Close()
}

func (c *Client) writeVariable(ctx context.Context, v *cluster.Variable, params url.Values) (*cluster.Variable, error) {
	var out *cluster.Variable
	if _, err := c.Put(ctx, VariableWrite.URL(v.Path), Query{Namespace: v.Namespace, Params: params}, v, &out); err != nil {
		return nil, asVariableConflict(err)
	}
	return out, nil
}

func casParams(index *uint64) url.Values {
	if index == nil {
		return nil
	}
	return url.Values{"cas": {strconv.FormatUint(*index, 10)}}
}

// asVariableConflict converts a conflict response to a *VariableConflict, and returns other errors
// unchanged.
func asVariableConflict(err error) error {
	conflict := new(VariableConflict)
	if cluster.CodeOf(err) == cluster.CodeConflict && json.Unmarshal([]byte(err.Error()), &conflict.Variable) == nil {
		return conflict
	}
	return err
}
