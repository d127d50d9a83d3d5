package target

import (
	"net/url"
	"slices"
	"strings"
	"testing"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/cli/clitest"
	"github.com/cluster/cluster/server/api"
)

func completeCommand(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{Name: "complete", MaxArgs: 1, Flags: []cli.Flag{ProjectFlag()}, RunWithClient: func(c *cli.Context, client *api.Client) error {
		word := c.Args().First()
		names := slices.DeleteFunc(Completions(c, client, "", c.String("project"), word), func(name string) bool { return !strings.HasPrefix(name, word) })
		slices.Sort(names)
		c.Out.Line("%s", strings.Join(slices.Compact(names), " "))
		return nil
	}})
}

func TestCompletions(t *testing.T) {
	t.Chdir(t.TempDir())
	s, web := clitest.NewSession(t, completeCommand), clitest.ComposeJob("shop", "web", "vpn")
	s.Fake.ServeJobs(web, clitest.ComposeJob("shop", "db"), clitest.PlainJob("example", "cache", "redis"))
	s.Fake.Handlers[api.JobAllocsList] = func(string, url.Values, []byte) (any, error) {
		return []api.AllocListStub{api.StubOf(&cluster.Allocation{Job: web, TaskGroup: "web"}), api.StubOf(&cluster.Allocation{Job: web, TaskGroup: "web", Index: 1})}, nil
	}
	for args, want := range map[string]string{
		"":             "example shop shop/db shop/web",
		"shop/":        "shop/db shop/vpn shop/web",
		"shop/web":     "shop/web",
		"shop/web-":    "shop/web-1 shop/web-2",
		"-p shop":      "db vpn web",
		"-p shop vpn-": "vpn-1 vpn-2",
		"other/":       "",
	} {
		if got, _ := s.Run(strings.Fields("complete " + args)...); got != want+"\n" {
			t.Errorf("%s: got %q, want %q", args, got, want)
		}
	}
}
