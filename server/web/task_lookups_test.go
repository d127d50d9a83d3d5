package web

import (
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server"
	"github.com/cluster/cluster/server/acl"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/state"
	"github.com/cluster/cluster/server/vars"
)

// putVariable stores a variable.
func (a *testAPI) putVariable(path string, items map[string]string) {
	a.t.Helper()
	sn, keys := a.Snapshot(), &vars.Keys{Safe: a}
	r := &vars.Record{Namespace: "default", Path: path, ModifyTime: 7}
	swaps, err := keys.Seal(sn, r, items, 7)
	if err != nil {
		a.t.Fatal(err)
	}
	swap, err := vars.Put(sn, r)
	if err != nil {
		a.t.Fatal(err)
	}
	a.apply(&state.SwapMeta{At: 7, Swaps: append(swaps, swap)})
}

// createFirstToken creates an ACL token, which turns on ACL checks for tasks.
func (a *testAPI) createFirstToken(name string) {
	a.t.Helper()
	swaps, err := acl.PutToken(a.Snapshot(), acl.TokenRecord{ACLToken: cluster.ACLToken{AccessorID: name, Name: name}}, "secret of "+name)
	if err != nil {
		a.t.Fatal(err)
	}
	a.apply(&state.SwapMeta{At: 8, Swaps: swaps})
}

// bindCapability grants the job's tasks a capability on variables under shop/.
func (a *testAPI) bindCapability(job, capability string) {
	a.t.Helper()
	a.bindPolicy(job, `{"namespace": {"default": {"variables": {"path": {"shop/*": {"capabilities": ["`+capability+`"]}}}}}}`)
}

// bindPolicy binds a policy to the job.
func (a *testAPI) bindPolicy(job, rules string) {
	a.t.Helper()
	swap, err := acl.PutPolicy(a.Snapshot(), &cluster.ACLPolicy{Name: job + "-shop", JobACL: &cluster.JobACL{Namespace: "default", JobID: job}, Rules: rules})
	if err != nil {
		a.t.Fatal(err)
	}
	a.apply(&state.SwapMeta{At: 9, Swaps: []state.MetaSwap{swap}})
}

// lookUp runs lookups for the allocation's task.
func lookUp(t *testing.T, self *api.Client, alloc cluster.ID, since uint64, lookups ...cluster.Lookup) (*api.SelfLookupsResponse, []*cluster.LookupResult) {
	t.Helper()
	got, err := self.Lookups(t.Context(), nodeID, api.Query{Index: since, Wait: time.Minute},
		[]cluster.TaskLookups{{Alloc: alloc, Task: "main", Since: since, Lookups: lookups}})
	if err != nil || len(got.Tasks) != 1 {
		t.Fatalf("got %+v, %v; want 1 task", got, err)
	}
	return got, got.Tasks[0].Found
}

// TestTaskLookups runs each kind of lookup, and blocks until one changes.
func TestTaskLookups(t *testing.T) {
	w := newTestAPI(t)
	alloc := w.populate("web")[0]
	self := w.asNode(nodeID)
	w.putVariable("shop/db", map[string]string{"password": "first"})
	db := cluster.Lookup{Kind: cluster.LookupVariable, Name: "shop/db"}
	later := cluster.Lookup{Kind: cluster.LookupVariable, Name: "shop/later"}

	got, found := lookUp(t, self, alloc.ID, 0, db, later,
		cluster.Lookup{Kind: cluster.LookupVariables, Name: "shop/"}, cluster.Lookup{Kind: cluster.LookupPaths, Name: "sh"},
		cluster.Lookup{Kind: cluster.LookupService, Name: "web"}, cluster.Lookup{Kind: cluster.LookupServices}, cluster.Lookup{Kind: cluster.LookupNodes})
	switch {
	case len(found[0].Variables) != 1 || found[0].Variables[0].Items["password"] != "first":
		t.Errorf("variable = %+v, want the password \"first\"", found[0])
	case len(found[1].Variables) != 0:
		t.Errorf("missing variable = %+v, want no result", found[1])
	case len(found[2].Variables) != 1 || found[2].Variables[0].Items["password"] != "first":
		t.Errorf("prefix lookup = %+v, want 1 variable with its items", found[2])
	case len(found[3].Variables) != 1 || found[3].Variables[0].Items != nil:
		t.Errorf("path list = %+v, want 1 variable without items", found[3])
	case len(found[4].Services) != 1 || !found[4].Services[0].Passing || len(found[5].Services) != 1:
		t.Errorf("service = %+v, service list = %+v; want 1 passing service", found[4], found[5])
	case len(found[6].Nodes) != 1 || found[6].Nodes[0].Address != "127.0.0.1":
		t.Errorf("nodes = %+v, want only 127.0.0.1", found[6])
	}

	w.putVariable("else/where", map[string]string{"a": "b"})
	changed := make(chan []*cluster.LookupResult, 1)
	go func() {
		_, found := lookUp(t, self, alloc.ID, got.Index, db, later)
		changed <- found
	}()
	w.putVariable("shop/later", map[string]string{"k": "v"})
	if found := <-changed; found[0] != nil || found[1] == nil || found[1].Variables[0].Items["k"] != "v" {
		t.Errorf("after the change: %+v, want the first omitted and the second with k=v", found)
	}
}

// TestTaskLookupsEnforceACL checks that a task needs a policy for all but its job's variables.
func TestTaskLookupsEnforceACL(t *testing.T) {
	w := newTestAPI(t)
	alloc := w.populate("web")[0]
	self := w.asNode(nodeID)
	for _, path := range []string{"nomad/jobs/web/app", "nomad/jobs/webs", "shop/db"} {
		w.putVariable(path, map[string]string{"k": "v"})
	}
	w.createFirstToken("somebody")
	ask := func(name string) *cluster.LookupResult {
		t.Helper()
		_, found := lookUp(t, self, alloc.ID, 0, cluster.Lookup{Kind: cluster.LookupVariable, Name: name})
		return found[0]
	}
	if own := ask("nomad/jobs/web/app"); len(own.Variables) != 1 {
		t.Errorf("own path: %+v, want 1 variable", own)
	}
	for _, path := range []string{"nomad/jobs/webs", "shop/db"} {
		if other := ask(path); len(other.Variables) != 0 || !strings.Contains(other.Refused, path) {
			t.Errorf("%s: %+v, want a denial that names the path", path, other)
		}
	}
	w.bindCapability("web", "read")
	if db := ask("shop/db"); len(db.Variables) != 1 {
		t.Errorf("with a policy: %+v, want 1 variable", db)
	}
}

func TestJobVariablePathEscapesJobID(t *testing.T) {
	w := newTestAPI(t)
	alloc := w.populate("my.app")[0]
	w.putVariable("nomad/jobs/my~2Eapp/app", map[string]string{"k": "v"})
	w.createFirstToken("somebody")
	_, found := lookUp(t, w.asNode(nodeID), alloc.ID, 0, cluster.Lookup{Kind: cluster.LookupVariable, Name: "nomad/jobs/my~2Eapp/app"}, cluster.Lookup{Kind: cluster.LookupVariable, Name: "shop/db"})
	if len(found[0].Variables) != 1 || !strings.Contains(found[1].Refused, `"nomad/jobs/my~2Eapp"`) {
		t.Errorf("got %+v, %+v; want 1 variable and a denial with the escaped path", found[0], found[1])
	}
}

func TestPolicyChangeWakesTaskLookups(t *testing.T) {
	w := newTestAPI(t)
	alloc := w.populate("web")[0]
	self := w.asNode(nodeID)
	w.putVariable("shop/db", map[string]string{"k": "v"})
	w.createFirstToken("somebody")
	both := []cluster.Lookup{{Kind: cluster.LookupVariable, Name: "shop/db"}, {Kind: cluster.LookupVariables, Name: "shop"}}
	got, found := lookUp(t, self, alloc.ID, 0, both...)
	if found[0].Refused == "" || found[1].Refused == "" {
		t.Fatalf("without a policy: %+v, %+v; want both denied", found[0], found[1])
	}
	heard := make(chan []*cluster.LookupResult)
	go func() {
		_, found := lookUp(t, self, alloc.ID, got.Index, both...)
		heard <- found
	}()
	w.bindCapability("web", "read")
	_, late := lookUp(t, self, alloc.ID, got.Index, both...) // a query that starts after the change
	for _, found := range [][]*cluster.LookupResult{<-heard, late} {
		if found[0] == nil || len(found[0].Variables) != 1 || found[1] == nil || len(found[1].Variables) != 1 {
			t.Errorf("with a policy: %+v, want both variables", found)
		}
	}
}

// TestUnparsablePolicyAffectsOnlyItsJob uses a policy such as a newer server might store.
func TestUnparsablePolicyAffectsOnlyItsJob(t *testing.T) {
	w := newTestAPI(t)
	allocs := w.populate("web", "api")
	w.putVariable("shop/db", map[string]string{"k": "v"})
	w.bindPolicy("web", `namespace "default" { policy = "of tomorrow" }`)
	ask := func(since uint64) *api.SelfLookupsResponse {
		t.Helper()
		var tasks []cluster.TaskLookups
		for _, a := range allocs {
			tasks = append(tasks, cluster.TaskLookups{Alloc: a.ID, Task: "main", Since: since, Lookups: []cluster.Lookup{{Kind: cluster.LookupVariable, Name: "shop/db"}}})
		}
		got, err := w.asNode(nodeID).Lookups(t.Context(), nodeID, api.Query{Index: since, Wait: time.Minute}, tasks)
		if err != nil {
			t.Fatal(err)
		}
		return got
	}
	got := ask(0)
	if web, other := got.Tasks[0].Found[0], got.Tasks[1].Found[0]; !strings.Contains(web.Refused, "of tomorrow") || len(other.Variables) != 1 {
		t.Errorf("got %+v, %+v; want a denial for web and 1 variable for the other job", web, other)
	}
	w.bindCapability("web", "read")
	if web := ask(got.Index).Tasks[0].Found[0]; web == nil || len(web.Variables) != 1 {
		t.Errorf("after the policy was fixed: %+v, want 1 variable", web)
	}
}

func TestNodeCannotLookUpForOtherNodes(t *testing.T) {
	w := newTestAPI(t)
	alloc := w.populate("web")[0]
	w.putVariable("shop/db", map[string]string{"password": "first"})
	other := w.asNode(otherID)
	if err := w.Register(t.Context(), newNode(otherID, "two")); err != nil {
		t.Fatal(err)
	}
	got, err := other.Lookups(t.Context(), otherID, api.Query{}, []cluster.TaskLookups{{Alloc: alloc.ID, Task: "main",
		Lookups: []cluster.Lookup{{Kind: cluster.LookupVariable, Name: "shop/db"}}}})
	if err != nil || got.Tasks[0].Refused == "" || len(got.Tasks[0].Found) != 0 {
		t.Errorf("got %+v, %v; want a denial and no results", got, err)
	}
}

// TestWorkloadIdentityTokens checks their claims, expiry and signature.
func TestWorkloadIdentityTokens(t *testing.T) {
	w := newTestAPI(t)
	alloc := w.populate("web")[0]
	swap, err := server.NextSigningKey(w.Snapshot(), w.authority(), time.Now())
	if err != nil {
		t.Fatal(err)
	}
	w.apply(&state.SwapMeta{At: 7, Swaps: []state.MetaSwap{swap}})
	_, found := lookUp(t, w.asNode(nodeID), alloc.ID, 0, cluster.Lookup{Kind: cluster.LookupIdentity, Name: cluster.DefaultIdentity})
	token := found[0].Token
	if token == nil || !server.IsTaskToken(token.Text) || token.Expires != 0 {
		t.Fatalf("got %+v, want a task token without expiry", found[0])
	}
	claims, err := server.VerifyTask(w.Snapshot(), token.Text, w.Time())
	if err != nil || claims.Subject != "global:default:web:app:main:default" || claims.Alloc != alloc.ID.String() {
		t.Errorf("got %+v, %v; want the task's subject and allocation", claims, err)
	}
	if _, err := server.VerifyTask(w.Snapshot(), token.Text, time.Unix(0, alloc.CreateTime).Add(-time.Hour)); err != nil {
		t.Errorf("a server whose time is behind the leader's rejects the token: %v", err)
	}
	if _, err := server.VerifyTask(w.Snapshot(), token.Text[:len(token.Text)-8]+"AAAAAAAA", w.Time()); err == nil {
		t.Error("a forged token was accepted")
	}
	somebody, err := acl.PutToken(w.Snapshot(), acl.TokenRecord{ACLToken: cluster.ACLToken{AccessorID: "a", Name: "somebody"}}, "secret")
	if err != nil {
		t.Fatal(err)
	}
	policy, err := acl.PutPolicy(w.Snapshot(), &cluster.ACLPolicy{Name: "web", Rules: `{"namespace": {"default": {"policy": "read"}}}`, JobACL: &cluster.JobACL{JobID: "web"}})
	if err != nil {
		t.Fatal(err)
	}
	w.apply(&state.SwapMeta{At: 8, Swaps: append(somebody, policy)})
	show := func(r *http.Request) { r.Header.Set("X-Nomad-Token", token.Text) }
	if got := w.do("GET", "/v1/job/web", "", show); got.status != 200 {
		t.Errorf("request that the policy allows: %d %s, want 200", got.status, got.body)
	}
	if got := w.do("DELETE", "/v1/job/web", "", show); got.status != 403 || !strings.Contains(got.body, `task "main" of job "web"`) {
		t.Errorf("request outside the policy: %d %s, want 403 that names the task", got.status, got.body)
	}
	w.apply(reportComplete(alloc))
	if got := w.do("GET", "/v1/job/web", "", show); got.status != 403 {
		t.Errorf("after the allocation stopped: %d %s, want 403", got.status, got.body)
	}
	hourly := &cluster.WorkloadIdentity{Name: "aws", Audience: []string{"sts"}, TTL: time.Hour}
	now := time.Unix(0, alloc.CreateTime).Add(100 * time.Minute)
	one, renew := server.ClaimsOf(alloc, "main", hourly, "", now)
	if left := one.Expiry.Time().Sub(now); left < 30*time.Minute || left > time.Hour || renew <= now.UnixNano() || renew >= one.Expiry.Time().UnixNano() {
		t.Errorf("expires in %s, renews at %s; want 30m to 1h, and renewal before expiry", left, time.Unix(0, renew))
	}
	hourly.TTL = 1 // jobs may set such a TTL
	if one, _ := server.ClaimsOf(alloc, "main", hourly, "", now); one.Expiry.Time().After(now) {
		t.Errorf("a token with a 1ns TTL is valid until %s", one.Expiry.Time())
	}
}

func TestLaterDuplicateIdentityWins(t *testing.T) {
	own := cluster.WorkloadIdentity{Env: true}
	task := &cluster.Task{Name: "main", Identity: &own, Identities: []cluster.WorkloadIdentity{{Name: "aws", TTL: 1}, {Name: "gcp"}, {Name: "aws", TTL: 2}}}
	if got, err := findIdentity(task, "aws"); err != nil || got.TTL != 2 {
		t.Errorf("got %+v, %v; want TTL 2", got, err)
	}
	if got, err := findIdentity(task, cluster.DefaultIdentity); err != nil || got != &own {
		t.Errorf("default identity = %+v, %v; want the task's own", got, err)
	}
	if _, err := findIdentity(task, "none"); cluster.CodeOf(err) != cluster.CodeInvalid {
		t.Errorf("unknown identity: %v, want CodeInvalid", err)
	}
}
