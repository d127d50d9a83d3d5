package target

import (
	"fmt"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/cli/clitest"
	"github.com/cluster/cluster/server/api"
)

// resolveCommand prints what its argument selects.
func resolveCommand(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{Name: "resolve", MaxArgs: 1, Flags: []cli.Flag{ProjectFlag()}, RunWithClient: func(c *cli.Context, client *api.Client) error {
		t, err := ResolveArgument(c, client)
		if err != nil {
			return err
		}
		var selected []string
		for _, s := range t.Services {
			selected = append(selected, strings.TrimSuffix(s.Job.ID+":"+s.Task, ":"))
		}
		c.Out.Line("%s", strings.TrimSpace(fmt.Sprint(t.Namespace, " ", t.Name, " ", selected, " ", t.Container)))
		return nil
	}})
}

func inProject(job *cluster.Job, meta ...string) *cluster.Job {
	job.Meta = map[string]string{}
	for i := 0; i < len(meta); i += 2 {
		job.Meta[meta[i]] = meta[i+1]
	}
	return job
}

func TestResolve(t *testing.T) {
	root, err := filepath.EvalSymlinks(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	for name, text := range map[string]string{"shop/compose.yaml": "services: {web: {image: a}}", "new/compose.yaml": "services: {web: {image: a}}",
		"gitea/compose.yaml":  "services: {gitea: {image: a}}",
		"copied/compose.yaml": "services: {web: {image: a}}", "wiki/k8s/web.yaml": "apiVersion: v1\nkind: Pod\n", "other/shop/README": ""} {
		if err := os.MkdirAll(filepath.Dir(filepath.Join(root, name)), 0o755); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(filepath.Join(root, name), []byte(text), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	launch, groups := clitest.ComposeJob("shop", "dump"), inProject(clitest.PlainJob("api", "public", "server", "log"), cluster.MetaComposeProject, "jobs")
	launch.ID, launch.ParentID = "shop-dump/periodic-1", "shop-dump"
	groups.TaskGroups = append(groups.TaskGroups, cluster.TaskGroup{Name: "admin", Tasks: []cluster.Task{{Name: "server"}}})
	wiki := inProject(clitest.PlainJob("pages", "pages", "app"), cluster.MetaComposeProject, "kube.wiki", cluster.MetaKubeObject, "deployment/pages")
	wiki.Namespace = "team"
	s := clitest.NewSession(t, resolveCommand)
	s.Fake.ServeJobs(clitest.ComposeJob("shop", "web", "vpn"), clitest.ComposeJob("shop", "web-2"), clitest.ComposeJob("shop", "db"), clitest.ComposeJob("shop", "dump"), launch, clitest.ComposeJob("gitea", "gitea"), clitest.ComposeJob("gitea", "db"),
		clitest.ComposeJob("db", "main"), clitest.ComposeJob("staging", "web"), clitest.PlainJob("example", "cache", "redis"), groups, wiki)
	s.Fake.Handlers[api.ProjectsList] = func(string, url.Values, []byte) (any, error) {
		return []api.ProjectSummary{{Name: "shop", Namespace: "default", Source: api.SourceCLI, Location: root + "/shop"},
			{Name: "staging", Namespace: "default", Source: api.SourceCLI, Location: root + "/copied"},
			{Name: "wiki", Namespace: "team", Source: api.SourceCLI, Location: root + "/wiki/k8s"}}, nil
	}
	s.Fake.Handlers[api.ProjectRead] = func(name string, _ url.Values, _ []byte) (any, error) {
		if name == "pending" {
			return api.Project{Settings: new(api.ProjectSettings)}, nil
		}
		return nil, cluster.Errorf(cluster.CodeNotFound, "not found")
	}
	const wholeShop = "default shop [shop-db shop-dump shop-web:vpn shop-web:web shop-web-2]"
	for _, c := range []struct{ dir, args, want string }{
		{".", "shop", wholeShop},
		{".", "shop/web", "default shop/web [shop-web:web]"},
		{".", "shop/vpn", "default shop/vpn [shop-web:vpn]"},
		{".", "shop/web-1", "default shop/web-1 [shop-web:web] shop/web-1"},
		{".", "shop/web-2", "default shop/web-2 [shop-web-2]"}, // a service comes before a container
		{".", "shop/web-2-1", "default shop/web-2-1 [shop-web-2] shop/web-2-1"},
		{".", "shop/db@node-1", "default shop/db@node-1 [shop-db] shop/db@node-1"},
		{".", "jobs/api.public", "default jobs/api.public [api] jobs/api.public"},
		{".", "jobs/api.public-2/log", "default jobs/api.public-2/log [api:log] jobs/api.public-2"},
		{".", "shop-db", "default shop/db [shop-db]"},
		{".", "example", "default example [example]"},
		{".", "shop-dump/periodic-1", "default shop-dump/periodic-1 [shop-dump/periodic-1]"},
		{".", "example.cache[1]/redis", "default example.cache[1]/redis [example:redis] example.cache[1]"},
		{".", "pending", "default pending []"},
		{".", "-p staging web", "default staging/web [staging-web]"},
		{".", "-p staging staging/web", "default staging/web [staging-web]"},
		{"shop", "", wholeShop},
		{"shop", "web", "default shop/web [shop-web:web]"},
		{"shop", "staging", "default staging [staging-web]"},
		{"shop", "-p db", "default db [db-main]"},
		{"gitea", "gitea", "default gitea/gitea [gitea-gitea]"},
		{".", "gitea", "default gitea [gitea-db gitea-gitea]"},
		{"wiki", "", "team wiki [pages]"},
		{"wiki/k8s", "pages", "team wiki/pages [pages]"},

		{".", "", "Error: this directory has no project"},
		{"other/shop", "", "Error: this directory has no project"},
		{"new", "", `Error: this directory's project "new" is not deployed`},
		{"copied", "", "Error: this directory was deployed under another name or namespace: add -p staging"},
		{"shop", "db", `Error: "db" is a service of this directory's project, and also a project: use shop/db for the first, or -p db for the second`},
		{"shop", "wbe", `Error: project "shop" has no service or container "wbe": did you mean shop/web?`},
		{".", "sho", `Error: namespace "default" has no project or job "sho": did you mean "shop"?`},
		{".", "main", `Error: namespace "default" has no project or job "main": did you mean db/main?`},
		{".", "shop/", "Error: find project: the name is empty"},
		{".", "shop/webs", `Error: project "shop" has no service`},
		{".", "jobs/api.other", `Error: project "jobs" has no service`},
		{".", "jobs/api-1/other", `Error: project "jobs" has no service`},
		{"shop", "''", "Error: find project: the name is empty"},
		{"shop", "-p=", "Error: find project: the name is empty"},
		{".", "-namespace * shop", "Error: select project: a project belongs to one namespace"},
	} {
		t.Run(c.dir+" "+c.args, func(t *testing.T) {
			t.Chdir(filepath.Join(root, c.dir))
			args := strings.Fields("resolve " + c.args)
			args[len(args)-1] = strings.Trim(args[len(args)-1], "'")
			if got, status := s.Run(args...); status == 0 && got != c.want+"\n" || status != 0 && !strings.HasPrefix(got, c.want) {
				t.Errorf("got %q, want %q", got, c.want)
			}
		})
	}
}

func TestSelectsContainer(t *testing.T) {
	for _, c := range []struct {
		selection, container string
		want                 bool
	}{
		{"shop/web-1", "shop/web-1", true},
		{"shop/web-1", "shop/web-1/proxy", true},
		{"shop/web-1", "shop/web-12", false},
		{"shop/web.api", "shop/web.api-2/log", true},
		{"shop/web.api", "shop/web.apis-2", false},
		{"shop/agent@n2", "shop/agent@n2/log", true},
		{"shop/agent@n", "shop/agent@n-2", false},
	} {
		if got := selectsContainer(c.selection, c.container); got != c.want {
			t.Errorf("%s selects %s: %t, want %t", c.selection, c.container, got, c.want)
		}
	}
}
