package web

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/acl"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/state"
)

// tokenSecret is what a sealed secret of a token is for.
const tokenSecret = "secret of an access token"

// linked is the token with the roles that it has now, by their present names.
func linked(sn *state.Snapshot, t cluster.ACLToken) (*cluster.ACLToken, error) {
	links := []cluster.ACLRoleLink{}
	for _, link := range t.Roles {
		role, err := acl.Role(sn, link.ID)
		if err != nil {
			return nil, err
		}
		if role != nil {
			links = append(links, cluster.ACLRoleLink{ID: role.ID, Name: role.Name})
		}
	}
	t.Roles, t.Policies = links, orEmpty(t.Policies)
	return &t, nil
}

func listTokens(r *request, sn *state.Snapshot) (reading, error) {
	global, err := r.flag("global")
	if err != nil {
		return reading{}, err
	}
	records, err := sift(acl.Tokens(sn), func(t *acl.TokenRecord) bool { return r.withPrefix(t.AccessorID) && (t.Global || !global) })
	if err != nil {
		return reading{}, err
	}
	found := make([]*cluster.ACLToken, len(records))
	for i, record := range records {
		if found[i], err = linked(sn, record.ACLToken); err != nil {
			return reading{}, err
		}
	}
	return reading{[]state.Key{acl.Changed()}, func(api.Meta) (any, error) {
		return lister[cluster.ACLToken, *cluster.ACLToken]{
			at: func(t *cluster.ACLToken) cursor {
				if r.list.prefix != "" {
					return cursor{id: t.AccessorID}
				}
				return cursor{index: t.CreateIndex, id: t.AccessorID}
			},
			view: func(t *cluster.ACLToken) *cluster.ACLToken { return t },
		}.list(r, slices.Values(found))
	}}, nil
}

// readOwnToken shows the caller the token that he shows.
func readOwnToken(r *request, sn *state.Snapshot) (reading, error) {
	if r.token == nil {
		return reading{}, cluster.Errorf(cluster.CodeNotFound, "ACL token not found: you show none, or there are none in this cluster")
	}
	own, err := linked(sn, *r.token)
	if err != nil {
		return reading{}, err
	}
	own.SecretID = r.caller.Token
	return constant(own, acl.Changed()), nil
}

func (a access) readToken(r *request, sn *state.Snapshot) (reading, error) {
	record, err := acl.Token(sn, r.arg)
	if err != nil {
		return reading{}, err
	}
	if record == nil {
		return missing("ACL token", acl.Changed()), nil
	}
	whole, err := a.withSecret(sn, record)
	return constant(whole, acl.Changed()), err
}

// withSecret is the token as who manages access sees it. Where the secret cannot be opened any more the rest is shown all the same.
func (a access) withSecret(sn *state.Snapshot, record *acl.TokenRecord) (*cluster.ACLToken, error) {
	t, err := linked(sn, record.ACLToken)
	if err != nil {
		return nil, err
	}
	secret, err := a.safe.OpenSecret(tokenSecret, record.Sealed)
	if cluster.CodeOf(err) == cluster.CodeUnavailable {
		return nil, err
	}
	if err != nil {
		a.Logger.Warn("the secret of an access token cannot be shown: make another token", "err", err)
	}
	t.SecretID = string(secret)
	return t, nil
}

// bootstrap makes the first management token. It does so once.
func (a access) bootstrap(r *request) (written, error) {
	var req api.BootstrapRequest
	if err := r.decodeIfAny("bootstrap request", &req); err != nil {
		return written{}, err
	}
	if req.BootstrapSecret != "" && !isUUID(req.BootstrapSecret) {
		return written{}, cluster.Errorf(cluster.CodeInvalid, "invalid bootstrap token: want a UUID, such as `uuidgen` prints")
	}
	t := cluster.ACLToken{Name: "Bootstrap Token", Type: cluster.ACLTokenManagement, Global: true, SecretID: req.BootstrapSecret}
	return a.store(r, t, func(sn *state.Snapshot, accessor string) ([]state.MetaSwap, error) {
		if first := acl.First(sn); !a.mayFollow(first) {
			return nil, cluster.Errorf(cluster.CodeInvalid, "ACL bootstrap already done (reset index: %d)", first)
		}
		return []state.MetaSwap{acl.PutFirst(sn, accessor)}, nil
	})
}

// createToken makes a token.
func (a access) createToken(r *request) (written, error) {
	var t cluster.ACLToken
	if err := r.decode("token", &t); err != nil {
		return written{}, err
	}
	if t.AccessorID != "" || t.SecretID != "" {
		return written{}, cluster.Errorf(cluster.CodeInvalid, "create token: its IDs are drawn here: leave AccessorID and SecretID out, or give both and write to %s", api.ACLTokenWrite.URL("ACCESSOR"))
	}
	if err := checkToken(&t); err != nil {
		return written{}, err
	}
	return a.store(r, t, nil)
}

// store makes the token, with IDs and times where it has none. also says what else is to change with it; nil: nothing.
func (a access) store(r *request, t cluster.ACLToken, also func(sn *state.Snapshot, accessor string) ([]state.MetaSwap, error)) (written, error) {
	now := a.Core.Time()
	t.AccessorID, t.SecretID = cmp.Or(t.AccessorID, newUUID()), cmp.Or(t.SecretID, newUUID())
	t.CreateTime, t.CreateIndex, t.VariableGrants = now.UTC(), 0, nil
	if t.ExpirationTime == nil && t.ExpirationTTL > 0 {
		t.ExpirationTime = new(now.UTC().Add(time.Duration(t.ExpirationTTL)))
	}
	if t.ExpirationTime != nil && !t.ExpirationTime.After(now) {
		return written{}, cluster.Errorf(cluster.CodeInvalid, "create token: it would have expired at %s", t.ExpirationTime.UTC().Format(time.RFC3339))
	}
	sealed, err := a.safe.SealSecret(tokenSecret, []byte(t.SecretID))
	if err != nil {
		return written{}, err
	}
	r.about("", cmp.Or(t.Name, t.AccessorID))
	made := r.requestID()
	var grants *cluster.VariableGrants
	return a.change(r, accessChange{
		decide: func(sn *state.Snapshot) (swaps []state.MetaSwap, err error) {
			if also != nil {
				if swaps, err = also(sn, t.AccessorID); err != nil {
					return nil, err
				}
			}
			bySecret, err := acl.TokenOf(sn, t.SecretID)
			byAccessor, wrong := acl.Token(sn, t.AccessorID)
			if err := cmp.Or(err, wrong); err != nil {
				return nil, err
			}
			if bySecret != nil || byAccessor != nil {
				return nil, cluster.Errorf(cluster.CodeInvalid, "create token: another has that ID")
			}
			record := acl.TokenRecord{ACLToken: t, Sealed: sealed, Made: made}
			if record.Roles, err = linkRoles(sn, t.Roles); err != nil {
				return nil, err
			}
			var policies []state.MetaSwap
			if grants, policies, err = a.keepVariableAccess(r.Context(), sn); err != nil {
				return nil, err
			}
			more, err := acl.PutToken(sn, record, t.SecretID)
			return slices.Concat(swaps, policies, more), err
		},
		answer: func(sn *state.Snapshot) (any, error) {
			a.logGrants(grants)
			record, err := madeBy(sn, t.AccessorID, made)
			if err != nil {
				return nil, err
			}
			token, err := a.withSecret(sn, record)
			if err == nil && (token.Type == cluster.ACLTokenManagement || r.managesAccess()) { // not for everybody who signs in
				token.VariableGrants = grants
			}
			return token, err
		},
	})
}

// madeBy is the token with that accessor ID, else the one that the request made when it came before.
func madeBy(sn *state.Snapshot, accessor, request string) (*acl.TokenRecord, error) {
	if record, err := acl.Token(sn, accessor); err != nil || record != nil {
		return record, err
	}
	for record, err := range acl.Tokens(sn) {
		if err != nil || request != "" && record.Made == request {
			return record, err
		}
	}
	return nil, cluster.Errorf(cluster.CodeNotFound, "ACL token not found: it was deleted as soon as it was made")
}

// writeToken changes what a token may and is called. One that is not there is made, if both its IDs are given.
func (a access) writeToken(r *request) (written, error) {
	var t cluster.ACLToken
	if err := r.decode("token", &t); err != nil {
		return written{}, err
	}
	if t.AccessorID != "" && t.AccessorID != r.arg {
		return written{}, cluster.Errorf(cluster.CodeInvalid, "write token %.36q: the path has %.36q; use the same accessor ID", t.AccessorID, r.arg)
	}
	if err := checkToken(&t); err != nil {
		return written{}, err
	}
	t.AccessorID = r.arg
	if known, err := acl.Token(a.Core.Snapshot(), r.arg); err != nil || known == nil && t.SecretID != "" {
		if err != nil {
			return written{}, err
		}
		return a.upload(r, t)
	}
	return a.change(r, accessChange{
		decide: func(sn *state.Snapshot) ([]state.MetaSwap, error) {
			record, err := acl.Token(sn, r.arg)
			if err != nil || record == nil {
				return nil, cmp.Or(err, cluster.Errorf(cluster.CodeNotFound, "cannot find token %.36s", r.arg))
			}
			r.aboutNamed(t.Name, r.arg)
			if err := replace(sn, record, &t); err != nil {
				return nil, err
			}
			if record.Roles, err = linkRoles(sn, t.Roles); err != nil {
				return nil, err
			}
			return acl.PutToken(sn, *record, "")
		},
		answer: func(sn *state.Snapshot) (any, error) {
			record, err := madeBy(sn, r.arg, "")
			if err != nil {
				return nil, err
			}
			return a.withSecret(sn, record)
		},
	})
}

// upload makes a token that has its IDs from elsewhere, so that who uses it need not be told another.
func (a access) upload(r *request, t cluster.ACLToken) (written, error) {
	if t.Type == cluster.ACLTokenManagement {
		return written{}, cluster.Errorf(cluster.CodeInvalid, "create token: the secret of a management token is drawn here: leave both IDs out")
	}
	if !isUUID(t.AccessorID) || !isUUID(t.SecretID) {
		return written{}, cluster.Errorf(cluster.CodeInvalid, "create token: its accessor ID and its secret ID must be UUIDs")
	}
	return a.store(r, t, nil)
}

// replace gives the token what the new one says, and refuses what cannot change.
func replace(sn *state.Snapshot, record *acl.TokenRecord, t *cluster.ACLToken) error {
	if t.SecretID != "" {
		if owner, err := acl.TokenOf(sn, t.SecretID); err != nil || owner == nil || owner.AccessorID != record.AccessorID {
			return cmp.Or(err, cluster.Errorf(cluster.CodeInvalid, "cannot update the secret: make another token"))
		}
	}
	if t.ExpirationTime != nil && (record.ExpirationTime == nil || !t.ExpirationTime.Equal(*record.ExpirationTime)) ||
		t.ExpirationTTL != 0 && t.ExpirationTTL != record.ExpirationTTL {
		return cluster.Errorf(cluster.CodeInvalid, "cannot update expiration time: make another token")
	}
	record.Name, record.Type, record.Policies = t.Name, t.Type, t.Policies
	return nil
}

func (a access) deleteToken(r *request) (written, error) {
	return a.change(r, accessChange{decide: func(sn *state.Snapshot) ([]state.MetaSwap, error) {
		record, err := acl.Token(sn, r.arg)
		if err != nil || record == nil {
			return nil, cmp.Or(err, cluster.Errorf(cluster.CodeNotFound, "ACL token not found"))
		}
		r.aboutNamed(record.Name, r.arg)
		return acl.DropToken(sn, r.arg), nil
	}})
}

// checkToken refuses a token that says nothing that anybody could go by.
func checkToken(t *cluster.ACLToken) error {
	switch {
	case len(t.Name) > maxAccessName:
		return cluster.Errorf(cluster.CodeInvalid, "token name longer than %d bytes", maxAccessName)
	case t.Type != cluster.ACLTokenClient && t.Type != cluster.ACLTokenManagement:
		return cluster.Errorf(cluster.CodeInvalid, "token type must be client or management")
	case t.Type == cluster.ACLTokenClient && len(t.Policies)+len(t.Roles) == 0:
		return cluster.Errorf(cluster.CodeInvalid, "client token missing policies or roles")
	case t.Type == cluster.ACLTokenManagement && len(t.Policies)+len(t.Roles) > 0:
		return cluster.Errorf(cluster.CodeInvalid, "management token cannot be associated with policies or roles")
	case t.ExpirationTTL < 0:
		return cluster.Errorf(cluster.CodeInvalid, "token expiration TTL %q should not be negative", time.Duration(t.ExpirationTTL))
	}
	for _, name := range t.Policies {
		if err := acl.CheckName(name); err != nil {
			return err
		}
	}
	return nil
}

// linkRoles finds the roles that are linked by ID or by name; each counts once.
func linkRoles(sn *state.Snapshot, links []cluster.ACLRoleLink) ([]cluster.ACLRoleLink, error) {
	found := []cluster.ACLRoleLink{}
	for _, link := range links {
		role, err := acl.Role(sn, link.ID)
		if link.ID == "" {
			role, err = acl.RoleNamed(sn, link.Name)
		}
		if err != nil || role == nil {
			return nil, cmp.Or(err, cluster.Errorf(cluster.CodeInvalid, "cannot find role %.128s", cmp.Or(link.ID, link.Name)))
		}
		if one := (cluster.ACLRoleLink{ID: role.ID, Name: role.Name}); !slices.Contains(found, one) {
			found = append(found, one)
		}
	}
	return found, nil
}

// newUUID is drawn at random: 122 bits that nobody guesses.
func newUUID() string { return cluster.IDFrom(dice(), 0).String() }

// isUUID reports whether the text is one, as newUUID writes it.
func isUUID(text string) bool {
	id, err := cluster.ParseID(text)
	return err == nil && !id.IsZero() && id.String() == strings.ToLower(text)
}
