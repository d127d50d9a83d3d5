package accesscmd

import (
	"net/url"
	"strings"
	"testing"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli/clitest"
	"github.com/cluster/cluster/server/acl"
	"github.com/cluster/cluster/server/api"
)

func newShop(t *testing.T) *clitest.Session {
	s, pods := clitest.NewSession(t, Command), clitest.PlainJob("api", "api", "api")
	pods.Meta = map[string]string{cluster.MetaComposeProject: "kube.blog", cluster.MetaKubeObject: "deployment/api"}
	s.Fake.ServeJobs(clitest.ComposeJob("shop", "web"), clitest.ComposeJob("shop", "app", "proxy"), pods, clitest.PlainJob("shop/legacy", "g", "t"))
	return s
}

// storedPolicy returns the policy of the user "ann", or nil.
func storedPolicy(s *clitest.Session) *cluster.ACLPolicy {
	s.Fake.Mu.Lock()
	defer s.Fake.Mu.Unlock()
	stored, _ := s.Fake.Handlers[api.ACLPolicyRead]("ann", nil, nil)
	policy, _ := stored.(*cluster.ACLPolicy)
	return policy
}

func TestPermissionsTakeServiceNames(t *testing.T) {
	for _, c := range []struct{ may, jobs, output string }{
		{"restart shop/web, Read Logs shop/web", "restart shop-web,read logs shop-web", "permissions: restart shop-web, Read Logs shop-web in default"},
		{"exec blog/api", "exec api", "permissions: exec api in default"},
		{"exec shop/legacy", "exec shop/legacy", "permissions: exec shop/legacy in default"},
		{"exec shop/app", "exec shop-app", "the permissions for shop/app also apply to shop/proxy"},
		{"exec wiki/web", "exec wiki/web", "for a service, deploy its project first"},
		{"exec shop", "exec shop", "name each of its services, such as shop/web"},
		{"exec shop/wbe", "", "did you mean shop/web?"},
		{"exec blog/*", "", `has no service or container "*"`},
		{"exec blog/", "", "lacks a service"},
		{"exec shop/*", "exec shop/*", "permissions: exec shop/* in default"},
		{"exec web", "exec web", `did you mean "exec shop/web"?`},
		{"exec shop/web-2", "", "use shop/web"},
		{"exec shop/proxy", "", "use shop/app"},
	} {
		t.Run(c.may, func(t *testing.T) {
			s := newShop(t)
			got, status := s.Run("access", "add", "ann", "-may", c.may)
			if !strings.Contains(got, c.output) || (status == 0) != (c.jobs != "") {
				t.Errorf("got status %d and\n%s\nwant %q", status, got, c.output)
			}
			want, _, _ := acl.Rules(c.jobs, cluster.DefaultNamespace)
			if policy := storedPolicy(s); (policy == nil) != (want == "") || policy != nil && policy.Rules != want {
				t.Errorf("stored %+v, want the rules\n%s", policy, want)
			}
		})
	}
}

func TestPermissionsForARemovedServiceCanBeUpdated(t *testing.T) {
	s := newShop(t)
	s.Run("access", "add", "ann", "-may", "restart shop/web")
	s.Fake.ServeJobs(clitest.ComposeJob("shop", "db"))
	const want = "Permissions of ann: exec shop-db in default (before: restart shop-web in default)\n"
	if got, _ := s.Run("access", "update", "ann", "-may", "exec shop/db"); got != want || !strings.Contains(storedPolicy(s).Rules, `job "shop-db"`) {
		t.Errorf("got %q and %+v, want %q and rules for shop-db", got, storedPolicy(s), want)
	}
	if _, err := acl.Parse(storedPolicy(s).Rules); err != nil {
		t.Errorf("servers refuse the rules: %v", err)
	}
	storedPolicy(s).Rules += "node {\n  policy = \"read\"\n}\n"
	if got, _ := s.Run("access", "update", "ann", "-may", "read"); !strings.Contains(got, "were edited") {
		t.Errorf("got %q for an edited policy, want a refusal", got)
	}
}

func TestFirstTokenDoesNotWarnOfTheVariablesOfProjects(t *testing.T) {
	for path, warns := range map[string]bool{"compose/shop": false, "kube/secret/db": false, "projects/shop": false, "shop/db": true} {
		s := newShop(t)
		s.Fake.Handlers[api.VariablesList] = func(string, url.Values, []byte) (any, error) { return []cluster.Variable{{Path: path}}, nil }
		if got, _ := s.Run("access", "add", "ann", "-may", "read"); strings.Contains(got, "first token") != warns {
			t.Errorf("with the variable %s: got\n%swant a warning: %t", path, got, warns)
		}
	}
}
