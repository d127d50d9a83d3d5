// This file implements the routes for auth methods and binding rules.

package web

import (
	"cmp"
	"encoding/json"
	"fmt"
	"slices"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/acl"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/signin"
	"github.com/cluster/cluster/server/state"
)

// methodSecrets are the secrets of an auth method. They are encrypted together and never returned.
type methodSecrets struct {
	Client string // OIDCClientSecret
	Key    string // PemKey of OIDCClientAssertion
}

// methodSecretsPurpose binds encrypted secrets to one auth method, so that they are useless in
// another.
func methodSecretsPurpose(name string) string { return fmt.Sprintf("secrets of auth method %q", name) }

// assertionKey returns the private key for OIDC client assertions, or nil.
func assertionKey(c *cluster.ACLAuthMethodConfig) *cluster.OIDCClientAssertionKey {
	if c.OIDCClientAssertion == nil {
		return nil
	}
	return c.OIDCClientAssertion.PrivateKey
}

// swapSecrets returns a copy of m with the given secrets, and the secrets that m had.
func swapSecrets(m cluster.ACLAuthMethod, secrets methodSecrets) (cluster.ACLAuthMethod, methodSecrets) {
	config := *m.Config
	m.Config = &config
	had := methodSecrets{Client: config.OIDCClientSecret}
	config.OIDCClientSecret = secrets.Client
	if old := assertionKey(&config); old != nil {
		assertion, key := *config.OIDCClientAssertion, *old
		had.Key, key.PemKey = key.PemKey, secrets.Key
		assertion.PrivateKey, config.OIDCClientAssertion = &key, &assertion
	}
	return m, had
}

func (a aclHandler) decryptMethodSecrets(record *acl.MethodRecord) (secrets methodSecrets, err error) {
	if record.Sealed == nil {
		return secrets, nil
	}
	text, err := a.sealer.OpenSecret(methodSecretsPurpose(record.Name), record.Sealed)
	if err == nil {
		err = json.Unmarshal(text, &secrets)
	}
	return secrets, err
}

func listAuthMethods(r *request, sn *state.Snapshot) (readResult, error) {
	found, err := collectMatching(acl.Methods(sn), func(m *acl.MethodRecord) bool { return r.matchesPrefix(m.Name) })
	return readResult{[]state.Key{acl.Changed()}, func(api.Meta) (any, error) {
		return lister[acl.MethodRecord, api.AuthMethodStub]{
			cursor:      func(m *acl.MethodRecord) cursor { return cursor{id: m.Name} },
			filterInput: func(m *acl.MethodRecord) any { return authMethodStub(m) },
			view:        authMethodStub,
			sorted:      true,
		}.list(r, slices.Values(found))
	}}, err
}

func authMethodStub(m *acl.MethodRecord) api.AuthMethodStub {
	return api.AuthMethodStub{Name: m.Name, Type: m.Type, Default: m.Default, CreateIndex: m.CreateIndex, ModifyIndex: m.ModifyIndex}
}

func readAuthMethod(r *request, sn *state.Snapshot) (readResult, error) {
	m, err := acl.Method(sn, r.arg)
	if m == nil {
		return notFoundResult("ACL auth-method", acl.Changed()), err
	}
	return staticResult(m.ACLAuthMethod, acl.Changed()), err
}

// writeAuthMethod stores an auth method. An update keeps the fields that the request leaves empty.
func (a aclHandler) writeAuthMethod(r *request) (writeResult, error) {
	var given cluster.ACLAuthMethod
	if err := r.decode("auth method", &given); err != nil {
		return writeResult{}, err
	}
	given.Name = cmp.Or(given.Name, r.arg)
	if r.arg != "" && given.Name != r.arg {
		return writeResult{}, cluster.Errorf(cluster.CodeInvalid, "write auth method %.128q: the path has %.128q; use the same name", given.Name, r.arg)
	}
	r.auditObject("", given.Name)
	now := time.Now().UTC()
	return a.applyChange(r, aclChange{
		prepare: func(sn *state.Snapshot) ([]state.MetaSwap, error) {
			before, err := acl.Method(sn, given.Name)
			if err != nil {
				return nil, err
			}
			record := &acl.MethodRecord{ACLAuthMethod: mergeAuthMethod(given, before)}
			record.CreateTime, record.ModifyTime, record.CreateIndex = now, now, 0
			if before != nil {
				record.CreateTime, record.CreateIndex = before.CreateTime, before.CreateIndex
			}
			if err := a.encryptMethodSecrets(record, before); err != nil {
				return nil, err
			}
			if err := checkSingleDefault(sn, &record.ACLAuthMethod); err != nil {
				return nil, err
			}
			swap, err := acl.PutMethod(sn, record)
			return []state.MetaSwap{swap}, err
		},
		respond: func(sn *state.Snapshot) (any, error) {
			m, err := acl.Method(sn, given.Name)
			if err != nil || m == nil {
				return nil, cmp.Or(err, cluster.Errorf(cluster.CodeNotFound, "ACL auth-method not found: it was deleted right after it was written"))
			}
			if m.Type == cluster.ACLMethodOIDC && len(m.Config.AllowedRedirectURIs) == 0 {
				r.warnings = append(r.warnings, "AllowedRedirectURIs is empty, so every login is denied: for `cluster login`, include http://localhost:4649/oidc/callback")
			}
			return m.ACLAuthMethod, nil
		},
	})
}

// mergeAuthMethod fills the empty fields of m from before, which may be nil.
func mergeAuthMethod(m cluster.ACLAuthMethod, before *acl.MethodRecord) cluster.ACLAuthMethod {
	if before != nil {
		m.Type = cmp.Or(m.Type, before.Type)
		m.TokenLocality = cmp.Or(m.TokenLocality, before.TokenLocality)
		m.TokenNameFormat = cmp.Or(m.TokenNameFormat, before.TokenNameFormat)
		m.MaxTokenTTL = cmp.Or(m.MaxTokenTTL, before.MaxTokenTTL)
		m.Config = cmp.Or(m.Config, before.Config)
	}
	m.TokenLocality = cmp.Or(m.TokenLocality, "local")
	m.TokenNameFormat = cmp.Or(m.TokenNameFormat, acl.DefaultTokenNameFormat)
	return m
}

// encryptMethodSecrets validates an auth method and encrypts its secrets. A secret given as
// RedactedSecret keeps its stored value, provided that the provider is unchanged.
func (a aclHandler) encryptMethodSecrets(record, before *acl.MethodRecord) error {
	if err := acl.CheckMethod(&record.ACLAuthMethod); err != nil {
		return err
	}
	_, secrets := swapSecrets(record.ACLAuthMethod, methodSecrets{})
	if secrets.Client == cluster.RedactedSecret || secrets.Key == cluster.RedactedSecret {
		if before == nil || before.Config.OIDCDiscoveryURL != record.Config.OIDCDiscoveryURL {
			return cluster.Errorf(cluster.CodeInvalid, "write auth method %q: specify its secrets again: stored secrets are never sent to a different provider", record.Name)
		}
		kept, err := a.decryptMethodSecrets(before)
		if err != nil {
			return err
		}
		if secrets.Client == cluster.RedactedSecret {
			secrets.Client = kept.Client
		}
		if secrets.Key == cluster.RedactedSecret {
			secrets.Key = kept.Key
		}
	}
	full, _ := swapSecrets(record.ACLAuthMethod, secrets)
	if _, err := signin.New(&full); err != nil {
		return err
	}
	shown := methodSecrets{}
	if secrets.Client != "" {
		shown.Client = cluster.RedactedSecret
	}
	if secrets.Key != "" {
		shown.Key = cluster.RedactedSecret
	}
	record.ACLAuthMethod, _ = swapSecrets(record.ACLAuthMethod, shown)
	if secrets == (methodSecrets{}) {
		return nil
	}
	text, err := json.Marshal(secrets)
	if err != nil {
		return err
	}
	record.Sealed, err = a.sealer.SealSecret(methodSecretsPurpose(record.Name), text)
	return err
}

// checkSingleDefault rejects a second default auth method of the same type.
func checkSingleDefault(sn *state.Snapshot, m *cluster.ACLAuthMethod) error {
	other, err := defaultAuthMethod(sn, m.Type)
	if err != nil || !m.Default || other == nil || other.Name == m.Name {
		return err
	}
	return cluster.Errorf(cluster.CodeInvalid, "default auth method for type %s already exists: %s", m.Type, other.Name)
}

func defaultAuthMethod(sn *state.Snapshot, kind string) (*acl.MethodRecord, error) {
	found, err := collectMatching(acl.Methods(sn), func(m *acl.MethodRecord) bool { return m.Default && m.Type == kind })
	if len(found) == 0 {
		return nil, err
	}
	return found[0], err
}

func (a aclHandler) deleteAuthMethod(r *request) (writeResult, error) {
	return a.applyChange(r, aclChange{prepare: func(sn *state.Snapshot) ([]state.MetaSwap, error) {
		m, err := acl.Method(sn, r.arg)
		if err != nil || m == nil {
			return nil, cmp.Or(err, cluster.Errorf(cluster.CodeNotFound, "ACL auth-method not found"))
		}
		return acl.DropMethod(sn, r.arg)
	}})
}

func listBindingRules(r *request, sn *state.Snapshot) (readResult, error) {
	found, err := collectMatching(acl.BindingRules(sn), func(rule *cluster.ACLBindingRule) bool { return r.matchesPrefix(rule.ID) })
	return readResult{[]state.Key{acl.Changed()}, func(api.Meta) (any, error) {
		return lister[cluster.ACLBindingRule, api.BindingRuleStub]{
			cursor: func(rule *cluster.ACLBindingRule) cursor { return cursor{id: rule.ID} },
			view: func(rule *cluster.ACLBindingRule) api.BindingRuleStub {
				return api.BindingRuleStub{ID: rule.ID, Description: rule.Description, AuthMethod: rule.AuthMethod, CreateIndex: rule.CreateIndex, ModifyIndex: rule.ModifyIndex}
			},
			sorted: true,
		}.list(r, slices.Values(found))
	}}, err
}

func readBindingRule(r *request, sn *state.Snapshot) (readResult, error) {
	rule, err := acl.BindingRule(sn, r.arg)
	if rule == nil {
		return notFoundResult("ACL binding rule", acl.Changed()), err
	}
	return staticResult(rule, acl.Changed()), err
}

// writeBindingRule creates a binding rule, or updates the rule that the path names. An update keeps
// the fields that the request leaves empty.
func (a aclHandler) writeBindingRule(r *request) (writeResult, error) {
	var given cluster.ACLBindingRule
	if err := r.decode("binding rule", &given); err != nil {
		return writeResult{}, err
	}
	if given.ID != "" && given.ID != r.arg {
		return writeResult{}, cluster.Errorf(cluster.CodeInvalid, "write binding rule: the path has %.36q: omit the ID for a new rule, or use the same ID to update one", r.arg)
	}
	id, now := cmp.Or(r.arg, newUUID()), time.Now().UTC()
	r.auditNamedObject(given.Description, id)
	return a.applyChange(r, aclChange{
		prepare: func(sn *state.Snapshot) ([]state.MetaSwap, error) {
			before, err := acl.BindingRule(sn, id)
			if err != nil || before == nil && r.arg != "" {
				return nil, cmp.Or(err, cluster.Errorf(cluster.CodeNotFound, "ACL binding rule not found"))
			}
			rule := given
			rule.ID, rule.CreateTime, rule.ModifyTime, rule.CreateIndex = id, now, now, 0
			if before != nil {
				rule.CreateTime, rule.CreateIndex = before.CreateTime, before.CreateIndex
				rule.AuthMethod, rule.Description = cmp.Or(rule.AuthMethod, before.AuthMethod), cmp.Or(rule.Description, before.Description)
				rule.Selector, rule.BindType = cmp.Or(rule.Selector, before.Selector), cmp.Or(rule.BindType, before.BindType)
				if rule.BindType == before.BindType {
					rule.BindName = cmp.Or(rule.BindName, before.BindName)
				}
			}
			if err := checkBindingRule(sn, &rule); err != nil {
				return nil, err
			}
			swap, err := acl.PutRule(sn, &rule)
			return []state.MetaSwap{swap}, err
		},
		respond: func(sn *state.Snapshot) (any, error) { return acl.BindingRule(sn, id) },
	})
}

func checkBindingRule(sn *state.Snapshot, rule *cluster.ACLBindingRule) error {
	if len(rule.Description) > maxDescription {
		return cluster.Errorf(cluster.CodeInvalid, "description longer than %d bytes", maxDescription)
	}
	if m, err := acl.Method(sn, rule.AuthMethod); err != nil || m == nil {
		return cmp.Or(err, cluster.Errorf(cluster.CodeInvalid, "ACL auth method %.128q not found: create it first with `cluster acl auth-method create`", rule.AuthMethod))
	}
	return acl.CheckRule(rule)
}

func (a aclHandler) deleteBindingRule(r *request) (writeResult, error) {
	return a.applyChange(r, aclChange{prepare: func(sn *state.Snapshot) ([]state.MetaSwap, error) {
		rule, err := acl.BindingRule(sn, r.arg)
		if err != nil || rule == nil {
			return nil, cmp.Or(err, cluster.Errorf(cluster.CodeNotFound, "ACL binding rule not found"))
		}
		r.auditNamedObject(rule.Description, r.arg)
		return []state.MetaSwap{acl.DropRule(sn, r.arg)}, nil
	}})
}
