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
		t.Errorf("the token is %+v at %d", created, meta.LastIndex)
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
		t.Errorf("the first token is %+v", first)
	default:
		t.Cleanup(func() { tokens.Delete(first.AccessorID, nil) })
		if list, _, err := clientWithToken(t, first).ACLTokens().List(nil); err != nil || len(list) == 0 {
			t.Errorf("by the first token: %d, %v", len(list), err)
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
		t.Fatalf("write: %+v, %v", meta, err)
	}
	read, meta, err := policies.Info(name, nil)
	wantComplete(t, "policy", read, err)
	if read.Rules != written.Rules || read.Description != written.Description || *read.JobACL != *written.JobACL || read.CreateIndex == 0 || meta.LastIndex == 0 {
		t.Errorf("it is %+v at %d", read, meta.LastIndex)
	}
	written.Rules = `{"namespace": {"shop": {"policy": "write"}}}`
	if _, err := policies.Upsert(written, nil); err != nil {
		t.Errorf("write again, in JSON: %v", err)
	}
	again, _, err := policies.Info(name, nil)
	if err != nil || again.Rules != written.Rules || again.CreateIndex != read.CreateIndex || again.ModifyIndex <= read.ModifyIndex {
		t.Errorf("written again it is %+v, %v", again, err)
	}
	list, _, err := policies.List(&api.QueryOptions{Prefix: name})
	wantComplete(t, "policies", list, err)
	if len(list) != 1 || list[0].Name != name || list[0].Description != written.Description {
		t.Errorf("the list is %+v", list)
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
		t.Errorf("it is %+v", role)
	}
	eve := clientWithToken(t, createToken(t, client, &api.ACLToken{Type: "client", Roles: []*api.ACLTokenRoleLink{{Name: name}}}))
	if _, _, err := eve.Nodes().List(nil); err != nil {
		t.Errorf("who has the role: %v", err)
	}
	for what, own := range map[string]func(*api.QueryOptions) ([]*api.ACLPolicyListStub, *api.QueryMeta, error){"list": eve.ACLPolicies().List, "self": eve.ACLPolicies().Self} {
		if list, _, err := own(nil); err != nil || len(list) != 1 || list[0].Name != name {
			t.Errorf("%s shows her %+v, %v", what, list, err)
		}
	}
	if list, _, err := eve.ACLRoles().List(nil); err != nil || len(list) != 1 || list[0].ID != role.ID {
		t.Errorf("she sees the roles %+v, %v", list, err)
	}
	role.Name += "-2"
	if _, _, err := roles.Update(role, nil); err != nil {
		t.Errorf("rename: %v", err)
	}
	byID, _, err := roles.Get(role.ID, nil)
	byName, _, wrong := roles.GetByName(role.Name, nil)
	if err != nil || wrong != nil || byID.Name != role.Name || byName.ID != role.ID {
		t.Errorf("by its ID it is %+v, %v; by its name %+v, %v", byID, err, byName, wrong)
	}
	if self, _, err := eve.ACLTokens().Self(nil); err != nil || self.Roles[0].Name != role.Name {
		t.Errorf("her token is %+v, %v", self, err)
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
		t.Errorf("it ends after %v, at %v", created.ExpirationTTL, created.ExpirationTime)
	}
	read, _, err := tokens.Info(created.AccessorID, nil)
	wantComplete(t, "token", read, err)
	if read.SecretID != created.SecretID || read.Name != name || !slices.Equal(read.Policies, []string{name}) {
		t.Errorf("it is %+v", read)
	}
	eve := clientWithToken(t, created)
	if self, _, err := eve.ACLTokens().Self(nil); err != nil || self.AccessorID != created.AccessorID || self.SecretID != created.SecretID {
		t.Errorf("she is %+v, %v", self, err)
	}
	if _, _, err := eve.Jobs().List(nil); err != nil {
		t.Errorf("she lists jobs: %v", err)
	}
	_, _, err = eve.Jobs().Register(counterJob(name), nil)
	wantError(t, "she registers a job", err, 403, `lacks the capability "submit-job"`)
	_, _, err = eve.ACLTokens().List(nil)
	wantError(t, "she lists tokens", err, 403, `Permission denied`)

	read.Name, read.Type, read.Policies = name+"-2", "management", nil
	changed, _, err := tokens.Update(read, nil)
	if err != nil || changed.Name != read.Name || changed.SecretID != created.SecretID || changed.ModifyIndex <= created.ModifyIndex {
		t.Errorf("written as it was read, with changes, it is %+v, %v", changed, err)
	}
	if _, _, err := eve.ACLTokens().List(nil); err != nil {
		t.Errorf("she lists tokens now: %v", err)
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
			t.Fatalf("a page is %+v, %v", page, err)
		}
		seen = append(seen, page[0].AccessorID)
		if query.NextToken = meta.NextToken; query.NextToken == "" {
			break
		}
	}
	if !slices.Contains(seen, one.AccessorID) || !slices.Contains(seen, other.AccessorID) {
		t.Errorf("the pages have %v", seen)
	}
	filter := &api.QueryOptions{Filter: fmt.Sprintf("AccessorID == %q", one.AccessorID)}
	list, meta, err := tokens.List(filter)
	wantComplete(t, "tokens", list, err)
	if len(list) != 1 {
		t.Errorf("by its accessor ID there are %+v", list)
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
		t.Errorf("delete: %v; there are %+v", err, list)
	}
}

func TestTokenExpires(t *testing.T) {
	client := connect(t)
	_, _, err := client.ACLTokens().Create(&api.ACLToken{Type: "management", ExpirationTime: new(time.Now().Add(-time.Hour))}, nil)
	wantError(t, "a token that has ended", err, 400, "is in the past")
	created := createToken(t, client, &api.ACLToken{Type: "management", ExpirationTTL: 2 * time.Second})
	short := clientWithToken(t, created)
	if _, _, err := short.Jobs().List(nil); err != nil {
		t.Errorf("before its end: %v", err)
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
		t.Fatalf("it is %+v, %v", created, err)
	}
	t.Cleanup(func() { client.ACLTokens().Delete(created.AccessorID, nil) })
	if _, _, err := clientWithToken(t, created).Nodes().List(nil); err != nil {
		t.Errorf("by its secret: %v", err)
	}
}

func TestOneTimeTokenWorksOnce(t *testing.T) {
	client := connect(t)
	created := createToken(t, client, &api.ACLToken{Type: "management"})
	once, _, err := clientWithToken(t, created).ACLTokens().UpsertOneTimeToken(nil)
	wantComplete(t, "one-time token", once, err)
	if left := time.Until(once.ExpiresAt); once.AccessorID != created.AccessorID || left < 9*time.Minute || left > 11*time.Minute {
		t.Errorf("it is %+v", once)
	}
	traded, _, err := client.ACLTokens().ExchangeOneTimeToken(once.OneTimeSecretID, nil)
	if err != nil || traded.SecretID != created.SecretID {
		t.Errorf("it stands for %+v, %v", traded, err)
	}
	_, _, err = client.ACLTokens().ExchangeOneTimeToken(once.OneTimeSecretID, nil)
	wantError(t, "use it again", err, 403, "Permission denied")
}
