package nomadapi

import (
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/nomad/api"
)

// clientWithToken returns a client that uses the token.
func clientWithToken(t *testing.T, token *api.ACLToken) *api.Client {
	t.Helper()
	client := connect(t)
	client.SetSecretID(token.SecretID)
	return client
}

// wantError fails the test unless the error contains the status code and the text.
func wantError(t *testing.T, what string, err error, status int, words string) {
	t.Helper()
	if err == nil || !strings.Contains(err.Error(), fmt.Sprint(status)) || !strings.Contains(err.Error(), words) {
		t.Errorf("%s: %v, want %d %q", what, err, status, words)
	}
}

// uniqueName returns a name that no other run uses.
func uniqueName(name string) string { return fmt.Sprintf("%s-%d", name, os.Getpid()) }

// createPolicy creates a policy, and deletes it when the test ends.
func createPolicy(t *testing.T, client *api.Client, name, rules string) {
	t.Helper()
	if _, err := client.ACLPolicies().Upsert(&api.ACLPolicy{Name: name, Description: "of a test", Rules: rules}, nil); err != nil {
		t.Fatalf("write policy: %v", err)
	}
	t.Cleanup(func() { client.ACLPolicies().Delete(name, nil) })
}

// createToken creates a token, and deletes it when the test ends.
func createToken(t *testing.T, client *api.Client, wanted *api.ACLToken) *api.ACLToken {
	t.Helper()
	created, meta, err := client.ACLTokens().Create(wanted, nil)
	wantComplete(t, "token", created, err)
	if meta.LastIndex == 0 || created.AccessorID == "" || created.SecretID == "" || created.CreateTime.IsZero() || created.CreateIndex == 0 || created.ModifyIndex == 0 {
		t.Errorf("token = %+v at index %d, want its IDs, time and indexes set", created, meta.LastIndex)
	}
	t.Cleanup(func() { client.ACLTokens().Delete(created.AccessorID, nil) })
	return created
}

func TestBootstrapHappensOnce(t *testing.T) {
	tokens := connect(t).ACLTokens()
	first, _, err := tokens.Bootstrap(nil)
	switch {
	case err != nil: // bootstrapped by an earlier run
		wantError(t, "bootstrap", err, 400, "ACL bootstrap already done (reset index: ")
	case first.Type != "management" || !first.Global || first.SecretID == "" || first.ExpirationTime != nil:
		t.Errorf("bootstrap token = %+v, want a management token", first)
	default:
		t.Cleanup(func() { tokens.Delete(first.AccessorID, nil) })
		if list, _, err := clientWithToken(t, first).ACLTokens().List(nil); err != nil || len(list) == 0 {
			t.Errorf("list with the bootstrap token: %d tokens, %v; want at least 1", len(list), err)
		}
	}
	_, _, err = tokens.BootstrapOpts("8d3c1f7a-52be-4e0f-9a55-0c1d2e3f4a5b", nil)
	wantError(t, "bootstrap again", err, 400, "ACL bootstrap already done (reset index: ")
}

func TestPolicies(t *testing.T) {
	client, name := connect(t), uniqueName("policy")
	policies := client.ACLPolicies()
	written := &api.ACLPolicy{Name: name, Description: "sees the shop", Rules: `namespace "shop" { policy = "read" }`,
		JobACL: &api.JobACL{Namespace: "shop", JobID: "web", Group: "app", Task: "main"}}
	if meta, err := policies.Upsert(written, nil); err != nil || meta.LastIndex == 0 {
		t.Fatalf("write: %+v, %v; want an index", meta, err)
	}
	read, meta, err := policies.Info(name, nil)
	wantComplete(t, "policy", read, err)
	if read.Rules != written.Rules || read.Description != written.Description || *read.JobACL != *written.JobACL || read.CreateIndex == 0 || meta.LastIndex == 0 {
		t.Errorf("policy = %+v at index %d, want %+v", read, meta.LastIndex, written)
	}
	written.Rules = `{"namespace": {"shop": {"policy": "write"}}}`
	if _, err := policies.Upsert(written, nil); err != nil {
		t.Errorf("write again, in JSON: %v", err)
	}
	again, _, err := policies.Info(name, nil)
	if err != nil || again.Rules != written.Rules || again.CreateIndex != read.CreateIndex || again.ModifyIndex <= read.ModifyIndex {
		t.Errorf("updated policy = %+v, %v; want the new rules and a higher index", again, err)
	}
	list, _, err := policies.List(&api.QueryOptions{Prefix: name})
	wantComplete(t, "policies", list, err)
	if len(list) != 1 || list[0].Name != name || list[0].Description != written.Description {
		t.Errorf("policies = %+v, want only %s", list, name)
	}
	_, err = policies.Upsert(&api.ACLPolicy{Name: name, Rules: `namespace "shop" { policy = "own" }`}, nil)
	wantError(t, "write nonsense", err, 400, "failed to parse rules")
	if _, err := policies.Delete(name, nil); err != nil {
		t.Errorf("delete: %v", err)
	}
	_, _, err = policies.Info(name, nil)
	wantError(t, "read what was deleted", err, 404, "ACL policy not found")
}

func TestRoles(t *testing.T) {
	client, name := connect(t), uniqueName("role")
	createPolicy(t, client, name, `node { policy = "read" }`)
	roles := client.ACLRoles()
	_, _, err := roles.Create(&api.ACLRole{Name: name, Policies: []*api.ACLRolePolicyLink{{Name: uniqueName("nothing")}}}, nil)
	wantError(t, "a role with a policy that is not there", err, 400, "cannot find policy")
	role, _, err := roles.Create(&api.ACLRole{Name: name, Description: "sees nodes", Policies: []*api.ACLRolePolicyLink{{Name: name}}}, nil)
	wantComplete(t, "role", role, err)
	if role.ID == "" || role.Name != name || role.Policies[0].Name != name || role.CreateIndex == 0 {
		t.Errorf("role = %+v, want an ID, its name and its policy", role)
	}
	eve := clientWithToken(t, createToken(t, client, &api.ACLToken{Type: "client", Roles: []*api.ACLTokenRoleLink{{Name: name}}}))
	if _, _, err := eve.Nodes().List(nil); err != nil {
		t.Errorf("list nodes with the role: %v", err)
	}
	for what, own := range map[string]func(*api.QueryOptions) ([]*api.ACLPolicyListStub, *api.QueryMeta, error){"list": eve.ACLPolicies().List, "self": eve.ACLPolicies().Self} {
		if list, _, err := own(nil); err != nil || len(list) != 1 || list[0].Name != name {
			t.Errorf("%s returned %+v, %v; want the token's one policy", what, list, err)
		}
	}
	if list, _, err := eve.ACLRoles().List(nil); err != nil || len(list) != 1 || list[0].ID != role.ID {
		t.Errorf("roles visible to the token = %+v, %v; want only its own", list, err)
	}
	role.Name += "-2"
	if _, _, err := roles.Update(role, nil); err != nil {
		t.Errorf("rename: %v", err)
	}
	byID, _, err := roles.Get(role.ID, nil)
	byName, _, wrong := roles.GetByName(role.Name, nil)
	if err != nil || wrong != nil || byID.Name != role.Name || byName.ID != role.ID {
		t.Errorf("role by ID = %+v, %v; by name = %+v, %v; want the renamed role from both", byID, err, byName, wrong)
	}
	if self, _, err := eve.ACLTokens().Self(nil); err != nil || self.Roles[0].Name != role.Name {
		t.Errorf("token = %+v, %v; want the role's new name", self, err)
	}
	if _, err := roles.Delete(role.ID, nil); err != nil {
		t.Errorf("delete: %v", err)
	}
	_, _, err = eve.Nodes().List(nil)
	wantError(t, "without the role", err, 403, `lacks the capability "node:read"`)
}

func TestTokens(t *testing.T) {
	client, name := connect(t), uniqueName("token")
	createPolicy(t, client, name, `namespace "default" { policy = "read" }`)
	tokens := client.ACLTokens()
	created := createToken(t, client, &api.ACLToken{Name: name, Type: "client", Policies: []string{name}, ExpirationTTL: time.Hour})
	if created.ExpirationTTL != time.Hour || created.ExpirationTime == nil || !created.ExpirationTime.Equal(created.CreateTime.Add(time.Hour)) {
		t.Errorf("TTL %v, expiry %v; want one hour", created.ExpirationTTL, created.ExpirationTime)
	}
	read, _, err := tokens.Info(created.AccessorID, nil)
	wantComplete(t, "token", read, err)
	if read.SecretID != created.SecretID || read.Name != name || !slices.Equal(read.Policies, []string{name}) {
		t.Errorf("token = %+v, want the created one", read)
	}
	eve := clientWithToken(t, created)
	if self, _, err := eve.ACLTokens().Self(nil); err != nil || self.AccessorID != created.AccessorID || self.SecretID != created.SecretID {
		t.Errorf("self = %+v, %v; want the created token", self, err)
	}
	if _, _, err := eve.Jobs().List(nil); err != nil {
		t.Errorf("list jobs with the token: %v", err)
	}
	_, _, err = eve.Jobs().Register(counterJob(name), nil)
	wantError(t, "she registers a job", err, 403, `lacks the capability "submit-job"`)
	_, _, err = eve.ACLTokens().List(nil)
	wantError(t, "she lists tokens", err, 403, `Permission denied`)

	read.Name, read.Type, read.Policies = name+"-2", "management", nil
	changed, _, err := tokens.Update(read, nil)
	if err != nil || changed.Name != read.Name || changed.SecretID != created.SecretID || changed.ModifyIndex <= created.ModifyIndex {
		t.Errorf("updated token = %+v, %v; want the same secret and a higher index", changed, err)
	}
	if _, _, err := eve.ACLTokens().List(nil); err != nil {
		t.Errorf("list tokens after the update: %v", err)
	}
	checkTokenListing(t, client, created)
	_, _, err = eve.Jobs().List(nil)
	wantError(t, "after her token was deleted", err, 403, "ACL token not found")
	_, _, err = tokens.Info(created.AccessorID, nil)
	wantError(t, "read what was deleted", err, 404, "ACL token not found")
}

// checkTokenListing lists tokens with pagination and filters, and deletes the given token during a
// blocking query.
func checkTokenListing(t *testing.T, client *api.Client, one *api.ACLToken) {
	t.Helper()
	tokens := client.ACLTokens()
	other := createToken(t, client, &api.ACLToken{Type: "management"})
	var seen []string
	query := &api.QueryOptions{PerPage: 1}
	for {
		page, meta, err := tokens.List(query)
		if err != nil || len(page) != 1 {
			t.Fatalf("page = %+v, %v; want 1 token", page, err)
		}
		seen = append(seen, page[0].AccessorID)
		if query.NextToken = meta.NextToken; query.NextToken == "" {
			break
		}
	}
	if !slices.Contains(seen, one.AccessorID) || !slices.Contains(seen, other.AccessorID) {
		t.Errorf("the pages have %v, want both tokens", seen)
	}
	filter := &api.QueryOptions{Filter: fmt.Sprintf("AccessorID == %q", one.AccessorID)}
	list, meta, err := tokens.List(filter)
	wantComplete(t, "tokens", list, err)
	if len(list) != 1 {
		t.Errorf("tokens with that accessor ID = %+v, want 1", list)
	}
	deleted := make(chan error, 1)
	go func() {
		_, err := tokens.Delete(one.AccessorID, nil)
		deleted <- err
	}()
	filter.WaitTime = 10 * time.Second
	for begin := time.Now(); len(list) == 1 && time.Since(begin) < waitTimeout; {
		filter.WaitIndex = meta.LastIndex
		if list, meta, err = tokens.List(filter); err != nil {
			t.Fatalf("wait for a change: %v", err)
		}
	}
	if err := <-deleted; err != nil || len(list) != 0 {
		t.Errorf("delete: %v; tokens = %+v, want none", err, list)
	}
}

func TestTokenExpires(t *testing.T) {
	client := connect(t)
	_, _, err := client.ACLTokens().Create(&api.ACLToken{Type: "management", ExpirationTime: new(time.Now().Add(-time.Hour))}, nil)
	wantError(t, "a token that has ended", err, 400, "is in the past")
	created := createToken(t, client, &api.ACLToken{Type: "management", ExpirationTTL: 2 * time.Second})
	short := clientWithToken(t, created)
	if _, _, err := short.Jobs().List(nil); err != nil {
		t.Errorf("before the token expires: %v", err)
	}
	<-time.After(time.Until(*created.ExpirationTime))
	_, _, err = short.Jobs().List(nil)
	wantError(t, "after its end", err, 403, "ACL token not found")
}

func TestTokenUpload(t *testing.T) {
	client, name := connect(t), uniqueName("upload")
	createPolicy(t, client, name, `node { policy = "read" }`)
	id := func(kind int) string { return fmt.Sprintf("%08x-0000-4000-8000-%012x", kind, os.Getpid()) }
	created, _, err := client.ACLTokens().Upload(&api.ACLToken{AccessorID: id(1), SecretID: id(2), Type: "client", Policies: []string{name}}, nil)
	if err != nil || created.AccessorID != id(1) || created.SecretID != id(2) {
		t.Fatalf("token = %+v, %v; want the uploaded IDs", created, err)
	}
	t.Cleanup(func() { client.ACLTokens().Delete(created.AccessorID, nil) })
	if _, _, err := clientWithToken(t, created).Nodes().List(nil); err != nil {
		t.Errorf("list nodes with the uploaded secret: %v", err)
	}
}

func TestOneTimeTokenWorksOnce(t *testing.T) {
	client := connect(t)
	created := createToken(t, client, &api.ACLToken{Type: "management"})
	once, _, err := clientWithToken(t, created).ACLTokens().UpsertOneTimeToken(nil)
	wantComplete(t, "one-time token", once, err)
	if left := time.Until(once.ExpiresAt); once.AccessorID != created.AccessorID || left < 9*time.Minute || left > 11*time.Minute {
		t.Errorf("one-time token = %+v, want one that expires in 10 minutes", once)
	}
	traded, _, err := client.ACLTokens().ExchangeOneTimeToken(once.OneTimeSecretID, nil)
	if err != nil || traded.SecretID != created.SecretID {
		t.Errorf("exchange = %+v, %v; want the original token", traded, err)
	}
	_, _, err = client.ACLTokens().ExchangeOneTimeToken(once.OneTimeSecretID, nil)
	wantError(t, "use it again", err, 403, "Permission denied")
}
